//! A union gains a branch that resembles one which it already has.

use std::collections::BTreeMap;

use super::*;

const ORDER: &str = "orders.Created";
const REFUND: &str = "refunds.Created";

/// What the newer release sends.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum New {
    #[serde(rename = "orders.Created")]
    Order {
        id: i64,
    },
    #[serde(rename = "refunds.Created")]
    Refund {
        id: i64,
    },
    Paid {
        id: i64,
    },
}

#[derive(Debug, PartialEq, Deserialize)]
struct Created {
    id: i64,
}

#[derive(Debug, PartialEq, Deserialize)]
enum Old {
    Created(Created),
    Paid(Created),
}

const ORDERED: Stepped<New> = Stepped { step: New::Order { id: 1 } };
const REFUNDED: Stepped<New> = Stepped { step: New::Refund { id: 1 } };

/// The message at a codec without a reader schema, and at one with it.
async fn send_to_both(payload: &Stepped<New>, writer: &Json, own: &Json) -> [Received; 2] {
    let lenient = send(payload, writer, own).await;
    let codec = lenient.codec.clone().reader(&own.to_string()).unwrap();
    [Received { body: lenient.body.clone(), codec }, lenient]
}

#[tokio::test]
async fn new_branch_with_known_short_name_is_refused() {
    let owns = [
        steps(&[ORDER, "Paid"]),
        steps(&["Paid", ORDER]),
        steps(&[ORDER]),
        steps(&[ORDER, "users.Created"]),
    ];
    for writer in [steps(&[ORDER, REFUND, "Paid"]), steps(&[REFUND, "Paid", ORDER])] {
        for own in &owns {
            for received in send_to_both(&REFUNDED, &writer, own).await {
                received.is_refused::<Stepped<Old>>(REFUND).await;
                received.is_refused::<Stepped<Created>>(REFUND).await;
            }
            for received in send_to_both(&ORDERED, &writer, own).await {
                received.is(Stepped { step: Old::Created(Created { id: 1 }) }).await;
                received.is(Stepped { step: Created { id: 1 } }).await;
            }
        }
        let plain = order(&[field("step", record(ORDER, &[id()]))]);
        for received in send_to_both(&REFUNDED, &writer, &plain).await {
            received.is_refused::<Stepped<Created>>(REFUND).await;
        }
    }
}

#[tokio::test]
async fn branch_whose_short_name_the_reader_repeats_is_refused() {
    let (writer, own) = (steps(&[REFUND, "Paid"]), steps(&[ORDER, "users.Created", "Paid"]));
    for received in send_to_both(&REFUNDED, &writer, &own).await {
        received.is_refused::<Stepped<Old>>(REFUND).await;
    }
}

#[tokio::test]
async fn serde_other_takes_only_new_branch_with_known_short_name() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Known {
        Created(Created),
        Paid(Created),
        #[serde(other)]
        Unknown,
    }
    let (writer, own) = (steps(&[REFUND, "Paid", ORDER]), steps(&["Paid", ORDER]));
    send(REFUNDED, &writer, &own).await.is(Stepped { step: Known::Unknown }).await;
    send(ORDERED, &writer, &own)
        .await
        .is(Stepped { step: Known::Created(Created { id: 1 }) })
        .await;
}

#[tokio::test]
async fn variant_with_full_name_reads_new_branch_with_known_short_name() {
    let (writer, own) = (steps(&[REFUND, ORDER]), steps(&[ORDER]));
    for payload in [ORDERED, REFUNDED] {
        send(&payload, &writer, &own).await.is(payload).await;
    }
}

#[tokio::test]
async fn unique_short_name_connects_branches_in_other_namespaces() {
    let (writer, own) = (steps(&["Paid", ORDER]), steps(&["shop.Created", "shop.Paid"]));
    for received in send_to_both(&ORDERED, &writer, &own).await {
        received.is(Stepped { step: Old::Created(Created { id: 1 }) }).await;
    }
}

#[tokio::test]
async fn alias_wins_over_short_name() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Renamed {
        Created { id: i64 },
        Refunded { id: i64 },
    }
    let refunded = renamed(record("Refunded", &[id()]), REFUND);
    let own = order(&[field("step", [record(ORDER, &[id()]), refunded])]);
    for writer in [steps(&[REFUND]), steps(&[REFUND, ORDER])] {
        for received in send_to_both(&REFUNDED, &writer, &own).await {
            received.is(Stepped { step: Renamed::Refunded { id: 1 } }).await;
        }
    }
}

#[tokio::test]
async fn flattened_struct_refuses_new_record() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        created: Created,
    }
    let (writer, own) = (steps(&[ORDER, "Paid"]), steps(&[ORDER]));
    let paid = Stepped { step: New::Paid { id: 1 } };
    send(paid, &writer, &own).await.is_refused::<Stepped<Flat>>("Paid").await;
    send(ORDERED, &writer, &own)
        .await
        .is(Stepped { step: Flat { created: Created { id: 1 } } })
        .await;
}

#[tokio::test]
async fn map_and_record_are_not_read_as_each_other() {
    type Map = BTreeMap<String, i64>;
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Either {
        Totals(Map),
        Created { id: i64 },
    }
    let (map, created) = (json!({"type": "map", "values": "long"}), record(ORDER, &[id()]));
    let writer = order(&[field("step", [map.clone(), created.clone()])]);
    let totals = || Map::from([("id".to_owned(), 1)]);

    let own = order(&[field("step", map)]);
    let received = send(Stepped { step: Either::Created { id: 1 } }, &writer, &own).await;
    received.is_refused::<Stepped<Map>>(ORDER).await;
    let sent = Stepped { step: Either::Totals(totals()) };
    send(&sent, &writer, &own).await.is(Stepped { step: totals() }).await;

    let received = send(&sent, &writer, &order(&[field("step", created)])).await;
    received.is_refused::<Stepped<Created>>("map").await;
    received.is(sent).await;
}
