use super::*;

fn toml(text: &str) -> std::result::Result<Topology, String> {
    input::parse_toml::<TopologyFile>(text)?.topology()
}

fn yaml(text: &str) -> std::result::Result<Topology, String> {
    yaml::parse::<TopologyFile>(text)?.topology()
}

#[test]
fn topology_file_matches_builder_api() {
    let expected = Topology::new()
        .exchange(Exchange::topic("orders").alternate("lost"))
        .exchange(Exchange::headers("documents").internal())
        .queue(
            Queue::new("orders.new")
                .dead_letters()
                .retries(RetryPolicy::exponential(
                    5,
                    Duration::from_secs(60),
                    Duration::from_secs(600),
                ))
                .delivery_limit(50)
                .message_ttl(Duration::from_secs(3600)),
        )
        .queue(
            Queue::new("audit")
                .classic()
                .max_length(10)
                .overflow(Overflow::RejectPublish)
                .argument("x-max-priority", 5_i64),
        )
        .stream(Stream::new("history").max_age(Duration::from_secs(86_400)))
        .bind("orders.new", "orders", "order.*")
        .bind_headers(
            "audit",
            "documents",
            HeaderMatch::any().header("pages", 1_i64).present("format"),
        );
    let read = toml(
        r#"
        exchanges = [
            { name = "orders", kind = "topic", alternate = "lost" },
            { name = "documents", kind = "headers", internal = true },
        ]
        [[queues]]
        name = "orders.new"
        dead-letters = true
        retries = { attempts = 5, initial = "1m", max = "10m" }
        delivery-limit = 50
        message-ttl = "1h"
        [[queues]]
        name = "audit"
        type = "classic"
        max-length = 10
        overflow = "reject-publish"
        arguments = { x-max-priority = 5 }
        [[queues]]
        name = "history"
        type = "stream"
        max-age = "1d"
        [[bindings]]
        queue = "orders.new"
        exchange = "orders"
        routing-key = "order.*"
        [[bindings]]
        queue = "audit"
        exchange = "documents"
        match = "any"
        headers = { pages = 1 }
        present = ["format"]
        "#,
    );
    assert_eq!(read.as_ref(), Ok(&expected));
    let read = yaml(
        "exchanges:\n\
         - {name: orders, kind: topic, alternate: lost}\n\
         - {name: documents, kind: headers, internal: true}\n\
         queues:\n\
         - name: orders.new\n  dead-letters: true\n  delivery-limit: 50\n  message-ttl: 1h\n  \
           retries: {attempts: 5, initial: 1m, max: 10m}\n\
         - {name: audit, type: classic, max-length: 10, overflow: reject-publish, \
            arguments: {x-max-priority: 5}}\n\
         - {name: history, type: stream, max-age: 1d}\n\
         bindings:\n\
         - {queue: orders.new, exchange: orders, routing-key: order.*}\n\
         - {queue: audit, exchange: documents, match: any, headers: {pages: 1}, present: [format]}\n",
    );
    assert_eq!(read, Ok(expected));
}

#[test]
fn topology_file_supports_exchange_bindings() {
    let read = yaml(
        "bindings:\n\
         - {destination-exchange: audit, exchange: orders, routing-key: '#'}\n\
         - {destination-exchange: audit, exchange: documents, match: any, present: [draft]}\n",
    );
    let expected = Topology::new().bind_exchange("audit", "orders", "#").bind_exchange_headers(
        "audit",
        "documents",
        HeaderMatch::any().present("draft"),
    );
    assert_eq!(read, Ok(expected));
}

#[test]
fn topology_file_errors_name_key_and_line() {
    for (text, parts) in [
        ("[[queues]]\nname = 'q'\nmax-lenght = 3", &["line 3", "max-lenght"][..]),
        ("\n[[queue]]\nname = 'q'", &["line 2", "queue"]),
        ("[[queues]]\nname = 'q'\nexpires = 'soon'", &["line 3", "soon"]),
        ("[[exchanges]]\nname = 'x'\nkind = 'delayed'", &["line 3", "delayed"]),
        ("[[queues]]\nname = 'q'\nmax-age = '1d'", &["\"q\"", "max-age", "streams"]),
        ("[[queues]]\nname = 'q'\nretries = { attempts = 3 }", &["\"q\"", "delay"]),
        ("[[bindings]]\nexchange = 'x'", &["\"x\"", "queue or destination-exchange"]),
        (
            "[[bindings]]\nqueue = 'q'\ndestination-exchange = 'y'\nexchange = 'x'",
            &["\"x\"", "queue or destination-exchange"],
        ),
        ("[[bindings]]\nqueue = 'q'\nexchange = 'x'\npresent = ['a']", &["\"q\"", "match"]),
        (
            "[[bindings]]\nqueue = 'q'\nexchange = 'x'\nmatch = 'any'\nrouting-key = 'k'",
            &["\"q\"", "routing-key"],
        ),
    ] {
        let why = toml(text).unwrap_err();
        assert!(parts.iter().all(|part| why.contains(part)), "{text}: {why}");
    }
    let why = yaml("queues:\n- name: q\n  max-lenght: 3\n").unwrap_err();
    assert!(why.contains("max-lenght") && why.contains("line 3"), "{why}");
}

#[test]
fn documented_topology_examples_parse() {
    let text = include_str!("../../../../../docs/reference/cli.md");
    let example = |begin: &str| {
        let (_, rest) = text.split_once(begin).expect(begin);
        rest.split_once("```").expect(begin).0.to_owned()
    };
    let topology = toml(&format!("[[exchanges]]{}", example("```toml\n[[exchanges]]"))).unwrap();
    topology.check().unwrap();
    let topology = yaml(&format!("exchanges:{}", example("```yaml\nexchanges:"))).unwrap();
    topology.check().unwrap();
}
