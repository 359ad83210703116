//! A snapshot of every command's help.

use std::collections::HashMap;

use crate::support::{Run as _, acemq};

/// The subcommands that a help text lists.
fn commands(help: &str) -> Vec<String> {
    let Some((_, list)) = help.split_once("\nCommands:\n") else { return Vec::new() };
    list.lines()
        .take_while(|line| !line.is_empty())
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

/// The name and help of a command and of all below it.
fn helps(path: &[String]) -> Vec<(String, String)> {
    let help = acemq([]).args(path).arg("--help").ended().done().text();
    let inner = commands(&help);
    let mut all = vec![([&["acemq".to_owned()], path].concat().join(" "), help)];
    all.extend(inner.into_iter().flat_map(|inner| helps(&[path, &[inner]].concat())));
    all
}

/// Splits a help text before each line that is not indented.
fn sections(help: &str) -> Vec<String> {
    let lines: Vec<_> = help.split_inclusive('\n').collect();
    lines.chunk_by(|_, next| next.starts_with([' ', '\n'])).map(<[_]>::concat).collect()
}

/// A section that several commands share is written out once.
#[test]
fn every_command_has_help_with_example() {
    let mut snapshot = String::new();
    let mut first_use = HashMap::new();
    for (name, help) in helps(&[]) {
        assert!(help.contains("Example"), "{name} --help has no example");
        // The first command would acknowledge messages that the second has not published.
        assert!(!help.contains("| acemq publish"), "{name} --help moves messages through a pipe");
        snapshot += &format!("\n$ {name} --help\n");
        for section in sections(&help) {
            let first = first_use.entry(section.clone()).or_insert_with(|| name.clone());
            match section.split_once(":\n").filter(|_| *first != name) {
                Some((heading, _)) => snapshot += &format!("{heading}: as in {first}\n"),
                None => snapshot += &section,
            }
        }
    }
    insta::assert_snapshot!("help", snapshot);
}

#[test]
fn help_does_not_leak_environment_values() {
    let mut command = acemq(["publish", "--help"]);
    let ended = command.env("ACEMQ_URL", "amqp://ada:s3cret@host").ended().done();
    assert!(!ended.text().contains("s3cret"));
}

#[test]
fn completions_and_man_pages_are_generated() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    acemq(["man", "--out", out]).ended().done();
    for page in ["acemq.1", "acemq-publish.1", "acemq-consume.1"] {
        let text = std::fs::read_to_string(folder.path().join(page)).expect(page);
        assert!(text.contains(".TH"), "{page}");
    }
    assert!(acemq(["man"]).ended().done().text().contains(".TH acemq"));
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = acemq(["completions", shell]).ended().done().text();
        assert!(script.contains("publish") && script.contains("routing-key"), "{shell}");
    }
}
