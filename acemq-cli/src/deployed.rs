//! Checks the command lines in `deploy/` against the CLI.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use clap::ArgMatches;
use serde_json::Value;

fn read(file: &str) -> String {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    fs::read_to_string(deploy.join(file)).expect(file)
}

/// The rest of the line that begins with `start`.
fn after<'a>(text: &'a str, start: &str) -> &'a str {
    text.lines().find_map(|line| line.strip_prefix(start)).expect(start)
}

/// Parses a command line, and returns the arguments of its command.
fn parse(words: &[String]) -> ArgMatches {
    let mut matches = crate::command_line().try_get_matches_from(words).expect("a command line");
    matches.remove_subcommand().expect("a command").1
}

fn port(arguments: &ArgMatches) -> u16 {
    arguments.get_one::<SocketAddr>("listen").expect("--listen").port()
}

fn drain_timeout(arguments: &ArgMatches) -> Duration {
    *arguments.get_one("drain_timeout").expect("--drain-timeout")
}

/// The pod of a manifest's Deployment and its arguments, after checking that they fit each other.
fn pod(manifest: &str) -> (Value, ArgMatches) {
    let deployment = manifest.split("\n---\n").next().expect("a document");
    let deployment: Value = serde_saphyr::from_str(deployment).expect("YAML");
    let pod = deployment["spec"]["template"]["spec"].clone();
    let container = &pod["containers"][0];
    let words: Vec<String> = serde_json::from_value(container["args"].clone()).expect("args");
    let arguments = parse(&[&["acemq".to_owned()], &*words].concat());
    assert_eq!(container["ports"][0]["containerPort"], port(&arguments));
    let mounts = container["volumeMounts"].as_array().expect("mounts");
    for file in words.iter().filter_map(|word| Some(word.split_once("-file=")?.1)) {
        let folder = Path::new(file).parent().and_then(Path::to_str).expect("a folder");
        assert!(mounts.iter().any(|mount| mount["mountPath"] == folder), "{file}");
    }
    (pod, arguments)
}

#[test]
fn dockerfile_command_parses_and_exposes_its_port() {
    let file = read("Dockerfile");
    let words = |start| serde_json::from_str::<Vec<String>>(after(&file, start)).unwrap();
    let arguments = parse(&[words("ENTRYPOINT "), words("CMD ")].concat());
    assert_eq!(after(&file, "EXPOSE "), port(&arguments).to_string());
    assert!(after(&file, "FROM rust:").starts_with(env!("CARGO_PKG_RUST_VERSION")));
}

#[test]
fn systemd_command_parses_and_has_time_to_drain() {
    let unit = read("systemd/acemq-relay.service").replace("\\\n", " ");
    let arguments = parse(&shlex::split(after(&unit, "ExecStart=")).unwrap());
    let stop = crate::duration::parse(after(&unit, "TimeoutStopSec=")).unwrap();
    assert!(stop > drain_timeout(&arguments));
    assert!(read("prometheus/prometheus.yml").contains(&format!(":{}\"", port(&arguments))));
}

#[test]
fn relay_manifest_parses_and_has_time_to_drain() {
    let (pod, arguments) = pod(&read("kubernetes/relay.yaml"));
    let grace = pod["terminationGracePeriodSeconds"].as_u64().unwrap();
    assert!(Duration::from_secs(grace) > drain_timeout(&arguments));
}

#[test]
fn console_manifest_parses_and_probes_its_prefix() {
    // With the options that are commented out.
    let (pod, arguments) = pod(&read("kubernetes/console.yaml").replace("# - --", "- --"));
    assert!(arguments.contains_id("trusted_proxy"));
    let path = format!("{}/healthz", arguments.get_one::<String>("path_prefix").unwrap());
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        assert_eq!(pod["containers"][0][probe]["httpGet"]["path"], path);
    }
}

#[test]
fn secret_files_are_ignored_by_git_and_docker() {
    let readme = read("README.md");
    let files = readme.split_whitespace().filter_map(|word| word.strip_prefix("--from-file="));
    assert_eq!(files.clone().count(), 3);
    for file in files {
        assert!(read("../.gitignore").lines().any(|line| line == file), "{file}");
        assert!(
            read("../.dockerignore").lines().any(|line| line == format!("**/{file}")),
            "{file}"
        );
    }
}
