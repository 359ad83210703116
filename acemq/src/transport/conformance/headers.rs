use std::sync::Arc;

use bytes::Bytes;

use super::{conformance, fixture::*};
use crate::{
    envelope::{HeaderValue, Headers},
    error::ErrorKind,
    transport::{BindingSpec, ExchangeType},
};

conformance!(
    headers_binding_identity_includes_arguments,
    headers_exchange_ignores_cc,
    headers_exchange_matches_all_or_any,
    invalid_x_match_is_rejected,
    topic_binding_identity_includes_arguments,
    x_headers_match_only_in_with_x_modes,
    header_matching_compares_values_across_types,
    timestamp_header_matching_depends_on_version,
    builtin_headers_exchanges_exist,
);

fn table<const N: usize>(entries: [(&str, HeaderValue); N]) -> Headers {
    entries.map(|(name, value)| (name.to_owned(), value)).into()
}

/// A binding to a headers exchange.
fn asking<const N: usize>(
    queue: &str,
    exchange: &str,
    arguments: [(&str, HeaderValue); N],
) -> BindingSpec {
    BindingSpec { arguments: table(arguments), ..binding(queue, exchange, "") }
}

async fn bound<const N: usize>(
    fixture: &Fixture,
    arguments: [(&str, HeaderValue); N],
) -> (String, String) {
    let queue = fixture.queue().await;
    let exchange = fixture.exchange(ExchangeType::Headers).await;
    fixture.link.bind(&asking(&queue, &exchange, arguments)).await.unwrap();
    (queue, exchange)
}

/// Whether a message with these headers is routed.
async fn routes<const N: usize>(
    fixture: &Fixture,
    exchange: &str,
    headers: [(&str, HeaderValue); N],
) -> bool {
    let mut sent = message(exchange, "any.key", "");
    sent.properties.headers = table(headers).into();
    !is_unroutable(&fixture.publish(sent).await)
}

async fn headers_exchange_matches_all_or_any(fixture: Arc<Fixture>) {
    // The messages have a, b, both, neither, and a different a.
    let cases: [(&str, [bool; 5]); 3] = [
        ("all", [false, false, true, false, false]),
        ("any", [true, true, true, false, false]),
        // The default is `all`.
        ("", [false, false, true, false, false]),
    ];
    for (how, expected) in cases {
        let (_, exchange) = match how {
            "" => bound(&fixture, [("a", 1.into()), ("b", "two".into())]).await,
            how => {
                let how = ("x-match", how.into());
                bound(&fixture, [how, ("a", 1.into()), ("b", "two".into())]).await
            }
        };
        let found = [
            routes(&fixture, &exchange, [("a", 1.into())]).await,
            routes(&fixture, &exchange, [("b", "two".into()), ("c", 3.into())]).await,
            routes(&fixture, &exchange, [("a", 1.into()), ("b", "two".into())]).await,
            routes(&fixture, &exchange, [("c", 3.into())]).await,
            routes(&fixture, &exchange, [("a", 2.into())]).await,
        ];
        assert_eq!(found, expected, "{how:?}");
    }
    // Without conditions, `all` always matches and `any` never does.
    let (_, all) = bound(&fixture, []).await;
    let (_, any) = bound(&fixture, [("x-match", "any".into())]).await;
    for exchange in [&all, &any] {
        assert_eq!(routes(&fixture, exchange, []).await, exchange == &all);
        assert_eq!(routes(&fixture, exchange, [("a", 1.into())]).await, exchange == &all);
    }
}

async fn x_headers_match_only_in_with_x_modes(fixture: Arc<Fixture>) {
    // The messages have the x-header, a different value of it, and the plain header.
    let cases = [
        ("all", [true, true, true]),
        ("any", [false, false, false]),
        ("all-with-x", [true, false, false]),
        ("any-with-x", [true, false, false]),
    ];
    for (how, expected) in cases {
        let (_, exchange) =
            bound(&fixture, [("x-match", how.into()), ("x-tenant", "acme".into())]).await;
        let found = [
            routes(&fixture, &exchange, [("x-tenant", "acme".into())]).await,
            routes(&fixture, &exchange, [("x-tenant", "other".into())]).await,
            routes(&fixture, &exchange, [("tenant", "acme".into())]).await,
        ];
        assert_eq!(found, expected, "{how}");
    }
    let both = [("x-match", "any-with-x".into()), ("x-a", 1.into()), ("b", 2.into())];
    let (_, exchange) = bound(&fixture, both).await;
    assert!(routes(&fixture, &exchange, [("x-a", 1.into()), ("b", 3.into())]).await);
    assert!(routes(&fixture, &exchange, [("b", 2.into())]).await);
    // An upper-case `X-` prefix is not special.
    let (_, exchange) = bound(&fixture, [("X-a", 1.into())]).await;
    assert!(!routes(&fixture, &exchange, [("X-a", 2.into())]).await);
}

async fn header_matching_compares_values_across_types(fixture: Arc<Fixture>) {
    use HeaderValue::{Bytes as Binary, Decimal, F32, F64, I8, I16, I32, I64, Null, OpaqueText};
    use HeaderValue::{Text, U8, U16, U32};
    let list = |value: HeaderValue| HeaderValue::List(vec![value]);
    // Values match only within a row.
    let alike: [Vec<HeaderValue>; 11] = [
        vec![I8(5), U8(5), I16(5), U16(5), I32(5), U32(5), I64(5)],
        // A whole float equals an integer on 3.x, but not on 4.0.
        vec![F32(5.5), F64(5.5)],
        vec![Decimal { scale: 0, value: 5 }],
        vec![Text("5".to_owned()), Binary(Bytes::from_static(b"5"))],
        vec![OpaqueText(Bytes::from_static(b"\xff")), Binary(Bytes::from_static(b"\xff"))],
        vec![Text("true".to_owned())],
        vec![true.into()],
        vec![list(I32(5))],
        vec![list(I64(5))],
        vec![table([("a", 1.into())]).into()],
        vec![Headers::new().into()],
    ];
    let exchange = fixture.exchange(ExchangeType::Headers).await;
    let mut queues = Vec::new();
    let rows =
        alike.iter().enumerate().flat_map(|(row, values)| values.iter().map(move |v| (row, v)));
    for (row, value) in rows.clone() {
        let queue = fixture.queue().await;
        fixture.link.bind(&asking(&queue, &exchange, [("k", value.clone())])).await.unwrap();
        queues.push((row, queue));
    }
    // A void value tests only that the header is present.
    let any_value = fixture.queue().await;
    fixture.link.bind(&asking(&any_value, &exchange, [("k", Null)])).await.unwrap();

    let mut sent = 0;
    for (row, value) in rows {
        assert!(routes(&fixture, &exchange, [("k", value.clone())]).await);
        sent += 1;
        for (bound_row, queue) in &queues {
            let expected = u64::from(*bound_row == row);
            assert_eq!(fixture.link.purge_queue(queue).await.unwrap(), expected, "{value:?}");
        }
    }
    assert!(!routes(&fixture, &exchange, [("other", 5.into())]).await);
    assert!(routes(&fixture, &exchange, [("k", Null)]).await);
    fixture.until_ready(&any_value, sent + 1).await;
}

async fn timestamp_header_matching_depends_on_version(fixture: Arc<Fixture>) {
    let time = HeaderValue::Timestamp;
    let (_, by_time) = bound(&fixture, [("k", time(5))]).await;
    let (_, by_number) = bound(&fixture, [("k", 5_000.into())]).await;
    assert!(routes(&fixture, &by_time, [("k", 5.into())]).await, "it is a number of seconds");
    // 4.0 converts a message's timestamps to milliseconds.
    assert_eq!(routes(&fixture, &by_time, [("k", time(5))]).await, fixture.version < 4);
    assert_eq!(routes(&fixture, &by_number, [("k", time(5))]).await, fixture.version >= 4);
}

async fn invalid_x_match_is_rejected(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let exchange = fixture.exchange(ExchangeType::Headers).await;
    let binary = HeaderValue::Bytes(Bytes::from_static(b"all"));
    for how in ["some".into(), "ALL".into(), "".into(), 1.into(), HeaderValue::Null, binary] {
        let senseless = asking(&queue, &exchange, [("x-match", how), ("a", 1.into())]);
        assert_eq!(kind(fixture.link.bind(&senseless).await), ErrorKind::Config);
    }
    assert!(!routes(&fixture, &exchange, [("a", 1.into())]).await);
}

async fn headers_binding_identity_includes_arguments(fixture: Arc<Fixture>) {
    let (queue, exchange) = bound(&fixture, [("a", 1_i32.into())]).await;
    let wider = [("a", 1_i64.into())];
    let other = [("b", 2.into())];
    fixture.link.bind(&asking(&queue, &exchange, wider.clone())).await.unwrap();
    fixture.link.bind(&asking(&queue, &exchange, other.clone())).await.unwrap();
    assert!(routes(&fixture, &exchange, [("a", 1.into()), ("b", 2.into())]).await);
    assert_eq!(fixture.take(&queue, 1).await.len(), 1, "one copy for one queue");

    // A different integer width or routing key is a different binding.
    fixture.link.unbind(&asking(&queue, &exchange, [("a", 1_i32.into())])).await.unwrap();
    assert!(routes(&fixture, &exchange, [("a", 1.into())]).await);
    let elsewhere =
        BindingSpec { routing_key: "key".to_owned(), ..asking(&queue, &exchange, wider.clone()) };
    fixture.link.unbind(&elsewhere).await.unwrap();
    assert!(routes(&fixture, &exchange, [("a", 1.into())]).await);
    fixture.link.unbind(&asking(&queue, &exchange, wider)).await.unwrap();
    assert!(!routes(&fixture, &exchange, [("a", 1.into())]).await);
    assert!(routes(&fixture, &exchange, [("b", 2.into())]).await);
}

async fn topic_binding_identity_includes_arguments(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let exchange = fixture.exchange(ExchangeType::Topic).await;
    let noted = BindingSpec {
        arguments: table([("note", "by hand".into())]),
        ..binding(&queue, &exchange, "a.*")
    };
    fixture.link.bind(&noted).await.unwrap();
    assert!(!is_unroutable(&fixture.publish(message(&exchange, "a.b", "")).await));
    fixture.link.unbind(&binding(&queue, &exchange, "a.*")).await.unwrap();
    assert!(!is_unroutable(&fixture.publish(message(&exchange, "a.b", "")).await));
    fixture.link.unbind(&noted).await.unwrap();
    assert!(is_unroutable(&fixture.publish(message(&exchange, "a.b", "")).await));
}

async fn headers_exchange_ignores_cc(fixture: Arc<Fixture>) {
    let (queue, exchange) = bound(&fixture, [("a", 1.into())]).await;
    let copies = HeaderValue::List(vec![queue.as_str().into(), "".into()]);
    assert!(routes(&fixture, &exchange, [("a", 1.into()), ("CC", copies.clone())]).await);
    assert!(!routes(&fixture, &exchange, [("a", 2.into()), ("CC", copies)]).await);
    assert_eq!(fixture.take(&queue, 1).await.len(), 1);
}

async fn builtin_headers_exchanges_exist(fixture: Arc<Fixture>) {
    let mine = testkit::unique("mine");
    for exchange in ["amq.headers", "amq.match"] {
        let queue = fixture.queue().await;
        let same = super::fixture::exchange(exchange, ExchangeType::Headers);
        fixture.link.declare_exchange(&same).await.unwrap();
        let asked = [("conformance", mine.as_str().into())];
        fixture.link.bind(&asking(&queue, exchange, asked.clone())).await.unwrap();
        assert!(routes(&fixture, exchange, asked).await);
        assert_eq!(fixture.take(&queue, 1).await.len(), 1);
    }
}
