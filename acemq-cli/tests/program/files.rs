//! File encodings and line endings: each gives the result of the clean file, or an error with its
//! position.

use std::{
    fs::{self, File},
    io::Read as _,
    path::PathBuf,
    sync::Arc,
};

use acemq::{management::Management, security::CredentialsProvider, text_file};
use tempfile::TempDir;

use crate::{
    broker::{Broker, on_every_broker},
    database::Database,
    support::{Ended, Run as _, acemq, closed_port},
};

pub(crate) fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
}

/// The text as Notepad, PowerShell and others save it.
fn saved(text: &str) -> [Vec<u8>; 3] {
    [format!("\u{feff}{text}").into(), utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)]
}

struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn file(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, contents).expect("the file written");
        path
    }
}

#[track_caller]
fn refused(ended: &Ended, parts: &[&str]) {
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(parts.iter().all(|part| ended.stderr.contains(part)), "{parts:?}: {ended:?}");
    assert!(!ended.stderr.contains("\\n") && !ended.stderr.contains("s3cret"), "{ended:?}");
}

#[test]
fn text_file_decodes_by_line_and_names_bad_line() {
    // In UTF-16 these have the byte of a line feed, also next to a zero byte.
    let text = "\u{a0a}\u{100}\u{a05}\u{100}\u{10a}\r\n🦀\n\nend";
    for bytes in saved(text) {
        assert_eq!(text_file::decode(&bytes).unwrap(), text);
        let mut lines = text_file::Lines::new(&bytes[..], 100).unwrap();
        let count = std::iter::from_fn(|| lines.next_text().unwrap()).count();
        assert_eq!(count, 4);
    }
    assert_eq!(text_file::decode("a\u{fffd}".as_bytes()).unwrap(), "a\u{fffd}");
    for (bytes, said) in [
        (&b"a\ncaf\xe9"[..], "line 2 is not UTF-8"),
        (b"a\0b\0", "line 1 contains a NUL"),
        (b"\xff\xfe\0\0a\0\0\0", "line 1 contains a NUL"),
        (b"\xff\xfea\0\n\0\0\xd8", "not valid UTF-16"),
        (b"\xff\xfea\0b", "not valid UTF-16"),
    ] {
        let error = text_file::decode(bytes).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
    let mut endless = text_file::Lines::new(b"a\n".chain(std::io::repeat(b'b')), 1 << 20).unwrap();
    endless.next_text().unwrap();
    let error = endless.next_text().unwrap_err().to_string();
    assert_eq!(error, "line 2 is larger than the limit of 1 MiB");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn message_files_are_read_in_any_encoding() {
    on_every_broker("files", async |broker: Arc<Broker>| {
        let folder = Folder::new();
        let publish = || broker.acemq(["publish", "--queue", &broker.queue]);
        let body = "{\"to\":\"Zoë\"}";
        let pretty = format!("\r\n{{\r\n  \"body\": {body}\r\n}}{{\"body\": {body}}} \r\n");
        for (options, name, text) in [
            (&[][..], "a.json", body),
            (&[], "a", body),
            (&["--lines"], "a.jsonl", &format!("{body}\r\n \r\n{body}")),
            (&["--envelopes"], "a.json", &pretty),
        ] {
            let mut command = publish();
            for (index, bytes) in saved(text).iter().enumerate() {
                command.arg("--file").arg(folder.file(&format!("{index}{name}"), bytes));
            }
            command.args(options).ended().done();
        }
        let invalid: [(&[&str], _, &[u8], _); 13] = [
            (&[], "a.json", b"{\n\"a\": 1,}", "line 2 column 8"),
            (&[], "a.json", b"", "line 1"),
            (&[], "a.txt", b"\ncaf\xe9", "line 2 is not UTF-8"),
            (&[], "a.toml", b"a = 1\na = 2", "line 2"),
            (&[], "a.yaml", b"a: 1\nb: [", "line 2"),
            (&[], "a.xml", b"<a></b>", "XML"),
            (&["--lines"], "a.jsonl", b"\"caf\xe9\"", "line 1 is not UTF-8"),
            (&["--lines"], "a.jsonl", b"\n{\n}", "line 2 is not JSON"),
            (
                &["--envelopes"],
                "a.json",
                b"\n{\"body\": 1,\n\"header\": {}}",
                "object 1: unknown field `header`",
            ),
            (
                &["--envelopes"],
                "a.json",
                b"{\"body\": 1, \"properties\": {\"appId\": 1}}",
                "`appId`",
            ),
            (&["--envelopes"], "a.json", b"\n{\"body\": \"caf\xe9\"}", "line 2"),
            (&["--envelopes"], "a.json", b"\xff\xfe{\0\"\0\0\xd8\"\0", "not valid UTF-16"),
            (&["--envelopes"], "a.json", b"[{\"body\": 1}]", "jq '.[]'"),
        ];
        for (options, name, bytes, said) in invalid {
            let ended = publish().args(options).arg("--file").arg(folder.file(name, bytes)).ended();
            refused(&ended, &[name, said]);
        }
        let latin1 = b"<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><a b=\"1\">caf\xe9<c/></a>";
        publish().arg("--file").arg(folder.file("a.xml", latin1)).ended().done();
        let unchecked = ["--content-type", "application/json", "--file"];
        publish().args(unchecked).arg(folder.file("a.json", b"\xff\xfe{\0")).ended().done();
        publish().fed(b"\xff\xfeab").done();

        broker.becomes_ready(21).await;
        let messages = broker.mq.peek(&*broker.queue).allow_requeue().messages().await.unwrap();
        let found: Vec<_> =
            messages.iter().map(|it| (it.content_type().unwrap(), &it.body()[..])).collect();
        assert_eq!(found[..18], [("application/json", body.as_bytes()); 18]);
        assert_eq!(found[18], ("application/xml", &latin1[..]));
        assert_eq!(found[19], ("application/json", &b"\xff\xfe{\0"[..]));
        assert_eq!(found[20], ("application/octet-stream", &b"\xff\xfeab"[..]));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn config_and_credentials_are_read_in_any_encoding() {
    on_every_broker("settings", async |broker: Arc<Broker>| {
        let (folder, url) = (Folder::new(), url::Url::parse(broker.url()).unwrap());
        let (user, password) = (url.username(), url.password().unwrap());
        for (option, text) in [
            ("--config", format!("# Zoë\r\nurl = '{url}' \r\n")),
            ("--url-file", format!("\r\n  {url} \r\n\r\n")),
            ("--password-file", format!("{password} \r\n")),
        ] {
            for bytes in saved(&text) {
                let mut command = acemq(["publish", "--queue", &broker.queue, "1", option]);
                command.arg(folder.file("settings", bytes));
                if option == "--password-file" {
                    command.args(["--user", user]).env("ACEMQ_URL", broker.url());
                }
                command.ended().done();
            }
        }
        for bytes in saved(&format!("{user}:{password}\r\n")) {
            let credentials = CredentialsProvider::file(folder.file("credentials", bytes));
            let mq = acemq::connect(broker.url()).credentials(credentials).await.unwrap();
            mq.close().await.unwrap();
        }
    })
    .await;
    let folder = Folder::new();
    for (option, bytes, said) in [
        ("--config", &b"# settings\nurl = 's3cret'\nulr = 's3cret'"[..], "line 3: unknown field"),
        ("--config", b"\nurl = 's3cret\xe9'", "line 2 is not UTF-8"),
        ("--url-file", b"s3cret\n\ns3cret", "line 3 is a second value"),
        ("--url-file", b" \n", "empty"),
    ] {
        let mut command = acemq(["publish", "--queue", "q", "1", option]);
        refused(&command.arg(folder.file("settings", bytes)).ended(), &["settings", said]);
    }
}

#[test]
fn certificate_file_is_read_in_any_encoding() {
    let (folder, (port, _reserved)) = (Folder::new(), closed_port());
    let connect = |pem: &[u8]| {
        let url = format!("amqps://127.0.0.1:{port}");
        let mut command = acemq(["publish", "--queue", "q", "1", "--url", &url, "--ca"]);
        command.arg(folder.file("ca.pem", pem)).ended()
    };
    refused(&connect(b"nothing"), &["ca.pem", "no certificate"]);
    let authority = testkit::Authority::new("files");
    let pasted: String = authority.pem().lines().map(|line| format!("  {line} \r\n")).collect();
    let commented = [b"friendlyName: caf\xe9\n", authority.pem().as_bytes()].concat();
    for pem in saved(&pasted).iter().chain([&commented]) {
        // The CA is accepted, and only the closed port is in the way.
        let ended = connect(pem);
        assert_eq!(ended.code, Some(3), "{ended:?}");
    }
}

#[test]
fn schema_and_outbox_files_use_same_reader() {
    let (folder, database) = (Folder::new(), Database::sqlite());
    let run = |line: &str, name: &str, contents: &[u8]| {
        let mut command = acemq([]);
        command.args(line.split(' ')).env("ACEMQ_DATABASE_URL", &database.url);
        command.args((!name.is_empty()).then(|| folder.file(name, contents))).ended()
    };
    File::create(database.url.trim_start_matches("sqlite:")).unwrap();
    run("schemas schema --apply", "", b"").done();
    run("outbox schema --apply", "", b"").done();
    run("schemas register order", "a.avsc", b"\"string\"").done();
    for bytes in saved("\"string\"") {
        assert!(run("schemas register order", "a.AVSC", &bytes).done().text().contains("already"));
    }
    refused(&run("schemas register order", "a.proto", b"\r\n"), &["a.proto", "empty"]);
    refused(&run("outbox add --queue q --file", "a.json", b"[1,]"), &["a.json", "line 1 column"]);
    let large = run("outbox add --queue q --content-type a/b --file", "a", &vec![b'a'; 17 << 20]);
    assert!(large.done().stderr.contains("max_message_size"));
}

#[test]
#[ignore = "needs RabbitMQ"]
fn input_over_the_limit_is_refused() {
    let url = testkit::amqp_url();
    let huge = Folder::new();
    let huge = huge.file("huge.toml", "");
    File::options().write(true).open(&huge).unwrap().set_len(3 << 30).unwrap();
    for (line, said) in [
        ("publish --queue q --file", "limit of 512 MiB"),
        ("publish --queue q --lines --file", "line 1 is larger than the limit of 192 MiB"),
        ("publish --queue q --envelopes --file", "line 1 column 1"),
        ("topology plan", "limit of 32 MiB"),
        ("publish --queue q 1 --config", "limit of 32 MiB"),
    ] {
        let ended = acemq([]).args(line.split(' ')).arg(&huge).env("ACEMQ_URL", &url).ended();
        refused(&ended, &["huge.toml", said]);
    }
}

#[test]
#[ignore = "needs RabbitMQ"]
fn topology_file_is_read_in_any_encoding() {
    let url = testkit::amqp_url();
    let folder = Folder::new();
    let plan = |name: &str, contents: &[u8]| {
        let mut command = acemq(["topology", "plan", "--json"]);
        command.env("ACEMQ_URL", &url).arg(folder.file(name, contents)).ended()
    };
    let clean = plan("a.toml", b"[[exchanges]]\nname = 'zo\xc3\xab'\nkind = 'topic'").done().text();
    for (name, text) in [
        ("a.toml", "[[exchanges]] \r\nname = 'zoë'\r\ntype = 'topic'\r\n"),
        (
            "a.YML",
            "---\r\nexchanges:\r\n- name: zoë \r\n  type: topic\r\n  internal: no\r\nqueues:\r\n",
        ),
        ("a.json", "{\"exchanges\": [{\"name\": \"zoë\", \"type\": \"topic\"}]}\r\n"),
    ] {
        for bytes in saved(text) {
            assert_eq!(plan(name, &bytes).done().text(), clean, "{name}");
        }
    }
    let binding = |rest: &str| format!("bindings:\n- queue: q\n  exchange: x\n  {rest}\n");
    let headers = |value: &str| binding(&format!("headers:\n    a: {value}\n  match: all"));
    for (name, text, said) in [
        ("a.yaml", binding("routing-key: #"), "line 4: routing-key has no value"),
        ("a.yaml", binding("routing-key: null"), "line 4: YAML reads routing-key: null"),
        ("a.yaml", headers("#fff"), "line 5: a has no value"),
        ("a.yaml", headers("NO"), "line 5: YAML reads a: NO as false"),
        ("a.yaml", headers("01234"), "line 5: YAML reads a: 01234"),
        ("a.yaml", headers("[1, 1.10]"), "line 5: YAML reads a: 1.10 as 1.1"),
        ("a.yaml", "exchanges:\n- name: x\n  kind: topik".to_owned(), "line 3"),
        ("a.yaml", "queues:\n- name: q\n  expires: 60000".to_owned(), "a duration with a unit"),
        (
            "a.toml",
            "[[queues]]\nname = 'q'\nexpires = 60000".to_owned(),
            "line 3: expected a duration",
        ),
        ("a.toml", "[[queues]]\nname = 'q'\n[[queues]]\nname = 'q'".to_owned(), "two queues"),
        ("a.toml", "# nothing".to_owned(), "no exchanges, queues or bindings"),
        ("a.yaml", String::new(), "no exchanges, queues or bindings"),
        ("a.json", "{\"users\": []}".to_owned(), "no exchanges, queues or bindings"),
        ("a.json", "{\"queues\": [\n{\"name\": \"q\", \"durable\": \"no\"}]}".to_owned(), "line 2"),
    ] {
        refused(&plan(name, text.as_bytes()), &[name, said]);
    }
    let definitions = br#"{"queues": [{"name": "q", "arguments": {"x-queue-type": "Quorum"}}]}"#;
    refused(&plan("a.json", definitions), &["a.json", "unknown type"]);
    let typed = "exchanges: [{name: x, kind: headers}]\n\
                 queues: [{name: 1.10, arguments: {x-max-length: 1_000}}]\n\
                 bindings: [{queue: 1.10, exchange: x, match: all, \
                             headers: {a: 'NO', b: 1.5, c: True, d: !!str 01, e: null}}]";
    let text = plan("a.yaml", typed.as_bytes()).done().text();
    assert!(text.contains("\"1.10\"") && text.contains("NO"), "{text}");
}

#[test]
#[ignore = "needs RabbitMQ"]
fn definitions_file_reports_skipped_objects() {
    let url = testkit::amqp_url();
    let own = Management::beside(&url).build().unwrap().virtual_host().to_owned();
    let folder = Folder::new();
    let plan = |vhosts: [&str; 2]| {
        let queue = |name, vhost| serde_json::json!({ "name": name, "vhost": vhost });
        let definitions = serde_json::json!({
            "rabbit_version": "4.2.5",
            "users": [{ "name": "ada", "password_hash": "s3cret" }],
            "policies": [],
            "exchanges": [{ "name": "later", "type": "x-delayed-message", "arguments": [] }],
            "queues": [
                queue("mine", vhosts[0]), queue("theirs", vhosts[1]),
                { "name": "scratch", "durable": false },
            ],
            "bindings": [{ "source": "later", "destination": "mine", "destination_type": "queue" }],
        });
        let file = folder.file("definitions.json", definitions.to_string());
        acemq(["topology", "plan"]).env("ACEMQ_URL", &url).arg(file).ended()
    };
    let ended = plan([&own, "shop"]).done();
    assert_eq!(ended.text().matches("create").count(), 1, "{ended:?}");
    assert!(ended.text().contains("mine") && !ended.stderr.contains("s3cret"), "{ended:?}");
    for said in ["sections: users\n", "hosts: \"shop\"", "exchange \"later\"", "queue \"scratch\""]
    {
        assert!(ended.stderr.contains(said), "{said}: {ended:?}");
    }
    assert!(plan(["shop", "shop"]).done().stderr.contains("using virtual host \"shop\""));
    refused(&plan(["shop", "bank"]), &["\"bank\", \"shop\""]);
}

#[test]
#[ignore = "needs RabbitMQ"]
fn definitions_file_with_keys_that_rabbitmq_ignores_is_applied_with_warning() {
    let url = testkit::amqp_url();
    let folder = Folder::new();
    let definitions = serde_json::json!({
        "exchanges": [
            { "name": "zoë", "type": "topic", "description": "s3cret" },
            { "name": "ada", "type": "topic", "description": null, "owner": { "team": 1 } },
        ],
        "queues": [{ "name": "mine", "durabel": false }],
        "bindings": [{
            "source": "zoë", "destination": "mine", "destination_type": "queue",
            "properties_key": "~", "_comment": ["all"],
        }],
    });
    let file = folder.file("definitions.json", definitions.to_string());
    let ended = acemq(["topology", "plan"]).env("ACEMQ_URL", &url).arg(file).ended().done();
    assert_eq!(ended.text().matches("create").count(), 4, "{ended:?}");
    for said in [
        "keys of exchanges: \"description\", \"owner\"\n",
        "keys of queues: \"durabel\"\n",
        "keys of bindings: \"_comment\"\n",
    ] {
        assert_eq!(ended.stderr.matches(said).count(), 1, "{said}: {ended:?}");
    }
    assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
}

#[test]
fn avro_schema_is_registered_with_types_of_other_files() {
    let folder = Folder::new();
    let database = Database::sqlite();
    File::create(database.url.trim_start_matches("sqlite:")).unwrap();
    let command = |line: &str| {
        let mut command = acemq([]);
        command.args(line.split(' ')).env("ACEMQ_DATABASE_URL", &database.url);
        command
    };
    command("schemas schema --apply").ended().done();
    let order = r#"{"type": "record", "name": "shop.Order", "fields": [
        {"name": "size", "type": "Size"}]}"#;
    let order = folder.file("order.avsc", order);
    let size = r#"{"type": "enum", "name": "shop.Size", "symbols": ["S", "M"]}"#;
    let register = |file: &PathBuf, others: &[&PathBuf]| {
        let mut command = command("schemas register shop.Order");
        command.arg(file).args((!others.is_empty()).then_some("--with")).args(others).ended()
    };
    refused(&register(&order, &[]), &["order.avsc", "\"shop.Size\"", "--with"]);
    let broken = folder.file("broken.avsc", "{\n,");
    refused(&register(&order, &[&broken]), &["broken.avsc", "line 2"]);
    let record = |name: &str, field: &str| {
        let fields = format!(r#"[{{"name": "a", "type": "{field}"}}]"#);
        let text = format!(r#"{{"type": "record", "name": "shop.{name}", "fields": {fields}}}"#);
        folder.file(&format!("{name}.avsc"), format!("/* licence */\n// {name}\n{text}"))
    };
    let misspelt = register(&order, &[&record("Size", "Unit"), &order, &record("Unit", "strng")]);
    refused(&misspelt, &["Unit.avsc", "\"shop.strng\""]);
    let misnamed = register(&record("1st-order", "string"), &[]);
    refused(&misnamed, &["1st-order.avsc"]);
    assert!(!misnamed.stderr.contains("--with"), "{misnamed:?}");
    let proto = folder.file("order.proto", "message Order {}");
    refused(&register(&proto, &[&order]), &["--with", "Avro"]);
    for bytes in saved(size) {
        let size = folder.file("size.avsc", bytes);
        assert!(register(&order, &[&order, &size]).done().text().contains("version 1,"));
    }
    // The library registers the same text, so both get one id.
    let combined =
        acemq::codec::Avro::combine(&fs::read_to_string(order).unwrap(), &[size]).unwrap();
    assert_eq!(command("schemas show shop.Order").ended().done().text(), combined);
}
