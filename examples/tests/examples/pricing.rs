//! Runs the request/reply example.

use std::process::Command;

use crate::support::example;

fn pricing(arguments: &[&str]) -> Vec<String> {
    let output = Command::new(example("pricing")).args(arguments).output();
    let output = output.expect("run the example");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    String::from_utf8(output.stdout).expect("text").lines().map(str::to_owned).collect()
}

fn check(lines: &[String]) {
    let said = ["book: 12.50", "lamp: 49.99", "dragon: there is no dragon in the catalogue"];
    assert_eq!(lines, said);
}

#[test]
fn pricing_request_reply_works_in_memory() {
    check(&pricing(&[]));
}

#[test]
#[ignore = "needs RabbitMQ"]
fn pricing_request_reply_works_on_rabbitmq() {
    for (_, url) in testkit::brokers() {
        check(&pricing(&["--broker", &url]));
        assert_eq!(pricing(&["--broker", &url, "lamp"]), ["lamp: 49.99"]);
    }
}
