//! Runs the example on the memory broker with SQLite, and on real servers.

#![cfg(unix)]
#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "what goes wrong here is a failure of the test"
)]
#![cfg_attr(
    not(feature = "_all-tests"),
    allow(dead_code, unused_imports, reason = "some serve only slow tests and soaks")
)]

#[cfg(feature = "postgres")]
mod servers;

use std::process::{Command, Output, Stdio};

use serde_json::Value;

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_order-flow"));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .env_remove("RUST_LOG")
        .env_remove("RUST_BACKTRACE");
    command
}

fn order_flow(arguments: &[&str]) -> Output {
    command(arguments).output().expect("run the example")
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The JSON report of a successful run.
fn numbers(output: &Output) -> Value {
    assert!(output.status.success(), "{}: {}", output.status, errors(output));
    serde_json::from_slice(&output.stdout).expect("JSON on stdout")
}

fn number(numbers: &Value, name: &str) -> u64 {
    numbers[name].as_u64().unwrap_or_else(|| panic!("{name} is no number in {numbers}"))
}

/// The expected counts for one pass over the bundled orders.
const SHIPPED: [(&str, u64); 8] = [
    ("placed", 996),
    ("rolled_back", 4),
    ("published", 996),
    ("handled", 993),
    ("duplicates_suppressed", 5),
    ("retried", 12),
    ("dead_lettered", 2),
    ("parked", 1),
];

// promise: SU-2, OB-25
#[test]
fn main_job_runs_embedded_without_arguments() {
    let output = order_flow(&[]);
    assert!(output.status.success(), "{}: {}", output.status, errors(&output));
    let table = String::from_utf8(output.stdout).expect("text");
    for (name, value) in SHIPPED {
        let name = match name {
            "dead_lettered" => "dead-lettered".to_owned(),
            name => name.replace('_', " "),
        };
        let value = value.to_string();
        assert!(
            table
                .lines()
                .any(|line| { line.strip_prefix(&name).is_some_and(|rest| rest.trim() == value) }),
            "no line says {name} {value}:\n{table}"
        );
    }
    assert!(table.contains("none was lost") && table.ends_with("tutorial.md.\n"), "{table}");
}

#[cfg(feature = "_all-tests")]
mod slow {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn count_beyond_input_file_wraps_around() {
        let numbers = numbers(&order_flow(&["--json", "--count", "1500"]));
        assert_eq!(number(&numbers, "placed") + number(&numbers, "rolled_back"), 1_500);
        assert_eq!(numbers["wrong"], Value::Array(Vec::new()));
    }

    #[cfg(feature = "servers")]
    #[test]
    fn invalid_input_exits_1_with_reason() {
        let folder = tempfile::tempdir().expect("a folder");
        let broken = folder.path().join("broken.jsonl");
        std::fs::write(&broken, "\n{\"id\": 7}\n").expect("write a file");
        let broken = broken.to_str().expect("a name in UTF-8");
        let cases: [(&[&str], &str); 10] = [
            (&["--orders", "/nowhere/orders.jsonl"], "open /nowhere/orders.jsonl"),
            (&["--orders", broken], "read line 2 of"),
            (&["--orders", "/dev/null", "--count", "3"], "/dev/null holds no order"),
            (&["--database", "db2://localhost/shop"], "postgres://, mysql:// or sqlite://"),
            (&["--database", "sqlite:///nowhere/shop.db"], "open the database"),
            (
                &["--database", "postgres://me:secret@127.0.0.1:1/shop"],
                "open the database 127.0.0.1:1",
            ),
            (
                &["--database", "mysql://me:secret@127.0.0.1:1/shop"],
                "open the database 127.0.0.1:1",
            ),
            (&["--broker", "ftp://localhost"], "amqp://"),
            (&["--broker", "amqp://me:secret@127.0.0.1:1"], "127.0.0.1:1"),
            (&["--crash-after", "5"], "--crash-after needs a real --broker"),
        ];
        for (arguments, text) in cases {
            let output = order_flow(arguments);
            let errors = errors(&output);
            assert_eq!(output.status.code(), Some(1), "{arguments:?}: {errors}");
            assert!(errors.contains(text), "{arguments:?} does not say {text:?}: {errors}");
            assert!(!errors.contains("secret"), "{errors}");
        }
    }
}
