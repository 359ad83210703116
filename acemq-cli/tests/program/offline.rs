//! Tests without a server: invalid arguments, config files and body inspection.

use std::fs;

use serde_json::json;

use crate::support::{Run as _, acemq, closed_port};

#[test]
fn usage_error_exits_2_with_reason() {
    for (arguments, why) in [
        (&["publsh"][..], "publish"),
        (&["publish", "--no-such-flag"], "--no-such-flag"),
        (&["publish", "--queue", "q", "x", "--priority", "300"], "300"),
        (&["publish", "--queue", "q", "x", "-H", "tenant"], "NAME=TEXT"),
        (&["publish", "--queue", "q", "--exchange", "e", "x"], "--exchange"),
        (&["consume", "q", "--count", "0"], "count"),
        (&["consume", "q", "--timeout", "soon"], "soon"),
        (&["consume", "q", "--timeout", "500000000000years"], "100 years"),
        (&["relay", "--listen", "everywhere"], "0.0.0.0:9464"),
        (&["saga", "cancel", "trip/1", "--reason", &"x".repeat(990)], "at most 989"),
        (&["consume"], "<QUEUE>"),
        (&["publish", "x"], "--queue"),
        (&["publish", "--queue", "q", "x"], "ACEMQ_URL"),
        (&["publish", "--url", "http://host", "--queue", "q", "x"], "amqp://"),
        (&["publish", "--url", "memory://m", "--queue", "q", "x"], "memory://"),
        (
            &["publish", "--url", "amqp://h", "--queue", "q", "--file", "/nonexistent/x"],
            "/nonexistent/x",
        ),
        (&["publish", "--url", "amqp://h", "--user", "ada", "--queue", "q", "x"], "ACEMQ_PASSWORD"),
        (&["publish", "--url-file", "/nonexistent/url", "--queue", "q", "x"], "/nonexistent/url"),
        (&["--config", "/nonexistent/file", "man"], "/nonexistent/file"),
        (&["inspect", "/nonexistent/body"], "/nonexistent/body"),
    ] {
        let mut command = acemq([]);
        let ended = command.args(arguments).ended();
        assert_eq!(ended.code, Some(2), "{arguments:?}: {ended:?}");
        assert!(ended.stderr.contains(why), "{arguments:?}: {}", ended.stderr);
        assert!(ended.stdout.is_empty(), "{arguments:?}: {ended:?}");
    }
}

#[test]
fn json_flag_formats_errors_as_json() {
    let ended = acemq(["consume", "orders", "--json"]).ended();
    let error: serde_json::Value = serde_json::from_str(&ended.stderr).unwrap();
    assert_eq!(error["error"]["exit_code"], 2);
    assert_eq!(error["error"]["kind"], "usage");
    assert!(error["error"]["help"].as_str().unwrap().contains("ACEMQ_URL"), "{error}");
    let ended = acemq(["consume", "orders", "--json", "--no-such-flag"]).ended();
    let error: serde_json::Value = serde_json::from_str(&ended.stderr).unwrap();
    assert_eq!((ended.code, &error["error"]["kind"]), (Some(2), &"usage".into()));
}

#[test]
fn config_file_is_last_resort_and_never_quoted() {
    let (closed, _reserved) = closed_port();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config.toml");
    let config = file.to_str().unwrap();
    let consume = |text: &str| {
        fs::write(&file, text).unwrap();
        acemq(["--config", config, "consume", "q"]).ended()
    };
    let ended = consume(&format!("url = \"amqp://ada:s3cret@127.0.0.1:{closed}\""));
    assert_eq!(ended.code, Some(3), "{ended:?}");
    assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
    for broken in
        ["url = \"amqp://ada:s3cret@host", "uri = \"amqp://ada:s3cret@host\"", "url = 7 # s3cret"]
    {
        let ended = consume(broken);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains("config.toml"), "{ended:?}");
        assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
    }
    fs::write(&file, "url = \"http://of-the-file\"").unwrap();
    let mut command = acemq(["--config", config, "consume", "q"]);
    let ended = command.env("ACEMQ_URL", format!("amqp://127.0.0.1:{closed}")).ended();
    assert_eq!(ended.code, Some(3), "the environment goes before the file: {ended:?}");
    let mut command = acemq(["consume", "q", "--url", "http://of-the-flag"]);
    let ended = command.env("ACEMQ_URL", format!("amqp://127.0.0.1:{closed}")).ended();
    assert_eq!(ended.code, Some(2), "a flag goes before the environment: {ended:?}");
}

#[test]
fn password_argument_warns_and_is_hidden() {
    let (closed, _reserved) = closed_port();
    let ended =
        acemq(["consume", "q", "--url", &format!("amqp://ada:s3cret@127.0.0.1:{closed}")]).ended();
    assert_eq!(ended.code, Some(3), "{ended:?}");
    assert!(ended.stderr.contains("warning: ") && ended.stderr.contains("ACEMQ_URL"), "{ended:?}");
    assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
}

#[test]
fn inspect_works_without_server() {
    let inspect = |body: &[u8]| {
        let ended = acemq(["inspect", "--json"]).fed(body).done();
        ended.objects().remove(0)
    };
    assert_eq!(
        inspect(b"\xac\x01\x018f14e45f"),
        json!({ "bytes": 11, "layers": [{ "kind": "claim-check", "key": "8f14e45f" }] })
    );
    assert_eq!(
        inspect(b"\xac\x01\x00{}"),
        json!({ "bytes": 5, "layers": [
            { "kind": "inline-claim-check", "bytes": 2 },
            { "kind": "json", "bytes": 2 },
        ] })
    );
    let text = acemq(["inspect"]).fed(b"a \x1b[31m red body").done().text();
    assert_eq!(text, "text  16 B\na \\x1b[31m red body\n");
    let text = acemq(["inspect"]).fed(b"\xff\x00noise\x1b[2J").done().text();
    assert!(text.contains("ff 00 6e 6f 69 73 65 1b"), "{text}");
    assert!(!text.contains('\x1b'), "{text}");
}

#[test]
fn certs_writes_to_out_directory() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("certs");
    let ended =
        acemq(["certs", "--out", out.to_str().unwrap(), "--broker", "rabbit-1"]).ended().done();
    for file in ["ca.crt", "server.crt", "server.key", "client.crt", "client.key", "rabbitmq.conf"]
    {
        assert!(out.join(file).exists(), "{file}");
        assert!(ended.text().contains(file), "{file}");
    }
    let mut command = acemq(["certs", "--out", out.to_str().unwrap()]);
    let ended = command.env("ACEMQ_ENV", "production").ended();
    assert_eq!(ended.code, Some(4), "{ended:?}");
}

#[test]
fn json_flag_formats_warnings_as_json() {
    let (closed, _reserved) = closed_port();
    let ended =
        acemq(["consume", "q", "--json", "--url", &format!("amqp://ada:pw@127.0.0.1:{closed}")])
            .ended();
    let said: Vec<serde_json::Value> =
        ended.stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(said[0]["warning"].is_string() && said[1]["error"].is_object(), "{said:?}");
}

#[test]
fn rejected_argument_is_escaped_for_terminal() {
    let mut command = acemq(["consume", "q", "--count", "\x1b]0;title\x07\u{202e}"]);
    let ended = command.env("CLICOLOR_FORCE", "1").ended();
    assert!(ended.stderr.contains("--count"), "{ended:?}");
    assert!(!ended.stderr.contains(['\x1b', '\x07', '\u{202e}']), "{ended:?}");
}

#[test]
fn hex_dump_fits_40_columns() {
    let body = b"\xae\x01\x02k1\x1b[2J\x07\x00\xff and what else was sealed";
    let text = acemq(["inspect"]).env("COLUMNS", "40").fed(body).done().text();
    assert!(text.lines().all(|line| line.len() <= 40), "{text}");
    insta::assert_snapshot!("an-encrypted-body", text);
}

#[test]
fn certs_lists_files_with_purpose() {
    let folder = tempfile::tempdir().unwrap();
    let text = acemq(["certs"]).current_dir(&folder).ended().done().text();
    insta::assert_snapshot!("certificates", text);
}
