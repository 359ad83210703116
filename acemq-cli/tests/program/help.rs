//! Snapshots of every command's help.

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

fn keep(path: &[String]) -> usize {
    let mut command = acemq([]);
    let ended = command.args(path).arg("--help").ended().done();
    let help = ended.text();
    let name = [&["acemq".to_owned()], path].concat().join(" ");
    insta::assert_snapshot!(name.replace(' ', "-"), help);
    assert!(help.contains("Example"), "{name} --help has no example");
    let inner = commands(&help);
    let kept: usize =
        inner.iter().map(|inner| keep(&[path, std::slice::from_ref(inner)].concat())).sum();
    kept + 1
}

#[test]
fn every_command_has_help_with_example() {
    assert!(keep(&[]) >= 8);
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
