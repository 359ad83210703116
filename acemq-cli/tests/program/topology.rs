//! The `topology` commands.

use std::{fs, sync::Arc, time::Duration};

use acemq::{Queue, Topology};
use testkit::{BrokerVersion, VirtualHost};

use crate::{
    broker::{Broker, on_every_broker},
    support::{Run as _, acemq},
};

const DOCUMENT: &str = include_str!("../../../docs/reference/cli.md");

const MORE_BINDINGS: &str = "
[[bindings]]
destination-exchange = 'lost'
exchange = 'amq.headers'
match = 'any'
headers = { a = 1.0, b = true, c = [1, 'x'], d = { '$timestamp' = 60 } }
";

/// A file in a temporary directory.
fn file(name: &str, text: &str) -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join(name);
    fs::write(&path, text).expect("the file written");
    let path = path.to_str().expect("a path in UTF-8").to_owned();
    (folder, path)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn topology_plan_apply_and_validate() {
    on_every_broker("topology", async |broker: Arc<Broker>| {
        let [exchange, queue] = ["x", "q"].map(|name| format!("{}.{name}", broker.queue));
        let (_folder, file) = file(
            "topology.toml",
            &format!(
                "[[exchanges]]\nname = '{exchange}'\nkind = 'headers'\n\
                 [[queues]]\nname = '{queue}'\nmax-length = 10\n\
                 [[bindings]]\nqueue = '{queue}'\nexchange = '{exchange}'\n\
                 match = 'all'\nheaders = {{ pages = 1 }}\n"
            ),
        );
        let topology = |doing: &'static str| {
            let mut command = broker.acemq(["topology", doing]);
            // Rows are not wrapped, however long the names are.
            command.arg(&file).env_remove("COLUMNS");
            command
        };
        // Planning creates nothing.
        for _ in 0..2 {
            let ended = topology("plan").ended().done();
            let text = ended.text().replace(&broker.queue, "shop");
            insta::assert_snapshot!("a-plan", text);
        }
        let ended = topology("validate").ended();
        assert_eq!(ended.code, Some(5), "{ended:?}");
        assert!(!ended.stderr.contains("\\n"), "{ended:?}");
        topology("apply").ended().done();
        topology("validate").ended().done();
        let plan = &topology("plan").arg("--json").ended().done().objects()[0];
        assert_eq!(plan["drift"], false, "{plan}");
        assert_eq!(plan["objects"][1]["status"], "present", "{plan}");
        // A conflicting queue is reported and left unchanged.
        broker.mq.delete_queue(&queue).await.unwrap();
        broker.mq.declare_queue(&Queue::new(&*queue).max_length(20)).await.unwrap();
        for doing in ["plan", "apply", "validate"] {
            let ended = topology(doing).ended();
            assert_eq!(ended.code, Some(1), "{ended:?}");
            assert!(ended.text().contains("DRIFT"), "{ended:?}");
            assert!(ended.text().contains("x-max-length"), "{ended:?}");
        }
        broker.mq.delete_queue(&queue).await.unwrap();
        broker.mq.delete_exchange(&exchange).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn plan_reads_bindings_from_management_api() {
    let host = VirtualHost::create(BrokerVersion::V3).await;
    let node = host.node();
    let mq = acemq::connect(host.url()).await.unwrap();
    let declared = Topology::new()
        .queue(Queue::new("orders.new"))
        .exchange(acemq::Exchange::topic("orders"))
        .bind("orders.new", "orders", "order.*")
        .bind("orders.new", "orders", "audit.#");
    mq.declare(&declared).await.unwrap();
    let (_folder, file) = file(
        "topology.yaml",
        "exchanges: [{name: orders, kind: topic}]\n\
         queues: [{name: orders.new}]\n\
         bindings: [{queue: orders.new, exchange: orders, routing-key: order.*}]\n",
    );
    let plan = acemq(["topology", "plan", &file, "--json"])
        .env("ACEMQ_URL", host.url())
        .env("ACEMQ_MANAGEMENT_URL", host.management_url())
        .ended()
        .done();
    let plan = &plan.objects()[0];
    assert_eq!(plan["objects"][2]["status"], "present", "{plan}");
    assert_eq!(plan["other_bindings"][0]["routing_key"], "audit.#", "{plan}");
    mq.unbind("orders.new", "orders", "order.*").await.unwrap();
    for (management, code, said) in
        [(host.management_url(), 5, "missing"), (String::new(), 0, "bindings were not checked")]
    {
        let mut validate = acemq(["topology", "validate", &file]);
        let ended =
            validate.env("ACEMQ_URL", host.url()).env("ACEMQ_MANAGEMENT_URL", management).ended();
        assert!(ended.code == Some(code) && ended.stderr.contains(said), "{ended:?}");
    }
    mq.close().await.unwrap();
    // The documented example can be applied to a broker.
    let (_, example) = DOCUMENT.split_once("```toml\n[[exchanges]]").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    let text = format!("[[exchanges]]{example}");
    let text = text + MORE_BINDINGS;
    let (_folder, file) = self::file("topology.toml", &text);
    let at = |vhost: &str, url: &str| {
        let mut url = url::Url::parse(url).unwrap();
        url.set_path(vhost);
        String::from(url)
    };
    let run = |vhost: &str, arguments: &[&str]| {
        let mut command = acemq(["topology"]);
        command.env("ACEMQ_URL", at(vhost, &host.url()));
        command.env("ACEMQ_MANAGEMENT_URL", at(vhost, &host.management_url()));
        command.args(arguments).ended().done()
    };
    let has_nothing_to_do = |vhost: &str, file: &str| {
        let plan = &run(vhost, &["plan", file, "--json"]).objects()[0];
        let objects = plan["objects"].as_array().unwrap();
        assert!(objects.iter().all(|object| object["status"] == "present"), "{plan:#}");
        assert!(plan["other_bindings"].as_array().is_none_or(Vec::is_empty), "{plan:#}");
    };
    for vhost in ["first", "second"] {
        node.ctl(&["add_vhost", vhost]).await;
        node.ctl(&["set_permissions", "-p", vhost, "guest", ".*", ".*", ".*"]).await;
    }
    run("first", &["apply", &file]);
    run("first", &["validate", &file]);
    has_nothing_to_do("first", &file);

    // An export recreates the topology elsewhere.
    let (_folder, exported) = self::file("exported.json", &run("first", &["export"]).text());
    run("second", &["apply", &exported]);
    has_nothing_to_do("second", &exported);
    has_nothing_to_do("second", &file);

    // RabbitMQ's own export has every virtual host, and the bindings of exclusive queues.
    let mq = acemq::connect(at("second", &host.url())).await.unwrap();
    let cache = Topology::new().queue(Queue::new("cache").exclusive());
    mq.declare(&cache.bind("cache", "amq.topic", "#")).await.unwrap();
    let all = node.folder().join("definitions.json");
    node.ctl(&["export_definitions", all.to_str().unwrap()]).await;
    mq.close().await.unwrap();
    has_nothing_to_do("second", all.to_str().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn export_is_accepted_when_a_policy_supplies_an_argument() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let queue = Queue::new("orders").dead_letter_exchange("amq.direct");
    mq.declare_queue(&queue.dead_letters_at_least_once()).await.unwrap();
    mq.close().await.unwrap();
    let run = |arguments: &[&str]| {
        let mut command = acemq(["topology"]);
        command.env("ACEMQ_URL", host.url()).env("ACEMQ_MANAGEMENT_URL", host.management_url());
        command.args(arguments).ended().done()
    };
    let (_folder, exported) = file("exported.json", &run(&["export"]).text());
    for command in ["plan", "apply", "validate"] {
        assert!(run(&[command, &exported]).stderr.contains("a policy may supply"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn imported_binding_without_key_is_valid_if_its_exchange_ignores_keys() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let vhost = host.name();
    let validate = async |sources: &[&str]| {
        let binding = |source: &&str| {
            serde_json::json!({
                "vhost": vhost, "source": source, "destination": "audit", "destination_type": "queue",
                "arguments": {},
            })
        };
        let definitions = serde_json::json!({
            "exchanges": [{ "vhost": vhost, "name": "events", "type": "fanout", "durable": true }],
            "queues": [{ "vhost": vhost, "name": "audit", "durable": true }],
            "bindings": Vec::from_iter(sources.iter().map(binding)),
        });
        let path = host.node().folder().join(format!("{vhost}.json"));
        fs::write(&path, definitions.to_string()).unwrap();
        let path = path.to_str().unwrap();
        host.node().ctl(&["import_definitions", path]).await;
        let management = acemq::management::Management::at(host.management_url()).build().unwrap();
        let is_imported = async || {
            let Ok(bound) = management.bindings_of("audit").await else { return false };
            sources.iter().all(|source| bound.iter().any(|it| it.exchange == *source))
        };
        testkit::eventually("the import", Duration::from_secs(60), is_imported).await;

        let mut command = acemq(["topology", "validate", path]);
        command.env("ACEMQ_URL", host.url()).env("ACEMQ_MANAGEMENT_URL", host.management_url());
        command.ended()
    };
    let valid = validate(&["events", "amq.fanout", "amq.headers"]).await.done();
    assert!(!valid.text().contains("not in the file"), "{valid:?}");
    // The broker's binding does not match the empty key.
    assert_eq!(validate(&["amq.direct"]).await.code, Some(5));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn binding_without_its_queue_is_skipped_only_in_an_export() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let binding = |queue| serde_json::json!({ "source": "amq.topic", "destination": queue, "destination_type": "queue" });
    let apply = |definitions: &serde_json::Value| {
        let (_folder, file) = file("definitions.json", &definitions.to_string());
        acemq(["topology", "apply", &file]).env("ACEMQ_URL", host.url()).ended()
    };
    let mq = acemq::connect(host.url()).await.unwrap();
    mq.declare_queue(&Queue::new("in-use").exclusive()).await.unwrap();
    for exclusive in ["amq.gen-TsOtTHuu8n", "cache-7", "in-use"] {
        let mut definitions = serde_json::json!({
            "queues": [{ "name": "billing" }],
            "bindings": [binding(exclusive), binding("billing")],
        });
        let handwritten = apply(&definitions);
        assert_ne!(handwritten.code, Some(0), "{handwritten:?}");
        assert!(handwritten.stderr.contains(exclusive), "{handwritten:?}");

        for version in ["3.13.7", "4.2.5", "4.3.6"] {
            definitions["rabbit_version"] = version.into();
            let exported = apply(&definitions).done();
            assert_eq!(exported.stderr.matches(exclusive).count(), 1, "{exported:?}");
            assert!(exported.text().contains("amq.topic"), "{exported:?}");
        }
    }
    let trimmed =
        serde_json::json!({ "rabbit_version": "4.3.6", "bindings": [binding("billing")] });
    let applied = apply(&trimmed).done();
    assert!(
        applied.text().contains("billing") && !applied.stderr.contains("skipped"),
        "{applied:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn topology_retries_default_to_quorum_queues() {
    on_every_broker("waits", async |broker: Arc<Broker>| {
        let queue = format!("{}.q", broker.queue);
        for (setting, waiting) in [
            ("", "retry.quorum.1m"),
            (", wait-in-quorum-queues = false", "retry.1m"),
            (", wait-in-quorum-queues = true", "retry.quorum.1m"),
        ] {
            let retries = format!("retries = {{ attempts = 2, delay = '1m'{setting} }}");
            let (_folder, file) =
                file("topology.toml", &format!("[[queues]]\nname = '{queue}'\n{retries}"));
            let plan = broker.acemq(["topology", "plan", &file, "--json"]).ended().done().text();
            assert!(plan.contains(&format!("{queue}.{waiting}")), "{plan}");
        }
    })
    .await;
}

#[test]
fn unknown_topology_key_exits_2_with_line() {
    for (name, text) in [
        ("topology.toml", "[[queues]]\nname = 'q'\nmax-lenght = 3\n"),
        ("topology.yaml", "queues:\n- name: q\n  max-lenght: 3\n"),
    ] {
        let (_folder, file) = file(name, text);
        let ended = acemq(["topology", "plan", &file]).ended();
        assert_eq!(ended.code, Some(2), "{ended:?}");
        for part in [name, "max-lenght", "line 3"] {
            assert!(ended.stderr.contains(part), "{part}: {ended:?}");
        }
    }
    let (_folder, file) = file("topology.ini", "{}");
    let ended = acemq(["topology", "plan", &file]).ended();
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.stderr.contains("NAME.toml"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn apply_exits_2_only_if_nothing_was_created() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    // Only the broker knows that the second is invalid.
    for (argument, code) in [("x-message-ttl", 2), ("x-overflow", 1)] {
        let definitions = serde_json::json!({
            "exchanges": [{ "name": "orders", "type": "topic" }],
            "queues": [{ "name": "billing", "arguments": { argument: "60000" } }],
        });
        let (_folder, file) = file("definitions.json", &definitions.to_string());
        let ended = acemq(["topology", "apply", &file]).env("ACEMQ_URL", host.url()).ended();
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert!(ended.stderr.contains(argument), "{ended:?}");
        assert_eq!(mq.exchange_exists("orders").await.unwrap(), code != 2);
    }
    mq.close().await.unwrap();
}
