//! `run` with the id of an existing instance.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    future::ready,
};

use acemq::{ErrorKind, HandlerError, Saga, saga::SagaBegun};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::*;

/// Whether a run with `second` joins an instance that has completed with `first`.
async fn joins<A, B>(first: A, second: B) -> bool
where
    A: Serialize + DeserializeOwned + Send + Sync + 'static,
    B: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let store = MemorySagaStore::new();
    let before = Saga::durable("trip", store.clone())
        .external_action("pay", |_: A, _| ready(anyhow::Ok(())))
        .pivot();
    assert!(before.build().unwrap().run("t-1", &first).await.unwrap().is_complete());
    let after = Saga::durable("trip", store)
        .external_action("pay", |_: B, _| ready(anyhow::Ok(())))
        .pivot();
    let result = after.build().unwrap().run("t-1", &second).await;
    result.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Conflict, "{error}")).is_ok()
}

fn read<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

// promise: SG-6
#[tokio::test(start_paused = true)]
async fn run_with_another_input_conflicts_before_anything_runs() {
    let (store, calls) = (MemorySagaStore::new(), Calls::default());
    let noted = calls.clone();
    let charge = move |card: String, step: StepContext| {
        noted.note(&card, &step);
        ready(Err::<(), _>(HandlerError::from(acemq::fatal("declined"))))
    };
    let saga =
        Saga::durable("trip", store).external_action("charge", charge).pivot().build().unwrap();
    let (blocked, good) = ("blocked card".to_owned(), "good card".to_owned());
    assert_eq!(saga.start("t-1", &blocked).await.unwrap(), SagaBegun::New);
    for expected in [&[][..], &["blocked card #1"]] {
        let error = saga.run("t-1", &good).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Conflict, false));
        let text = error.to_string();
        assert!(text.contains("new id") && !text.contains("card"), "{text}");
        assert_eq!(calls.all(), expected);
        assert!(!saga.run("t-1", &blocked).await.unwrap().is_complete());
    }
    assert_eq!(saga.start("t-1", &good).await.unwrap(), SagaBegun::AlreadyThere);
}

#[tokio::test(start_paused = true)]
async fn field_that_deploy_added_or_removed_makes_no_difference() {
    #[derive(Deserialize, Serialize)]
    struct Optional {
        #[serde(default)]
        currency: String,
        #[serde(alias = "number")]
        card: u32,
    }
    #[derive(Deserialize, Serialize)]
    struct Required {
        card: u32,
        currency: String,
    }
    for (card, is_same) in [(1, true), (2, false)] {
        let optional = |currency: &str| Optional { currency: currency.into(), card };
        assert_eq!(joins(json!({ "card": 1 }), optional("")).await, is_same);
        assert_eq!(joins(json!([{ "card": 1 }]), vec![optional("EUR")]).await, is_same);
        assert_eq!(joins(json!({ "card": 1, "removed": 7 }), optional("")).await, is_same);
        assert_eq!(joins(json!({ "number": 1 }), optional("")).await, is_same);
        let required = Required { card, currency: "EUR".into() };
        assert_eq!(joins(json!({ "card": 1 }), required).await, is_same);
    }
}

#[tokio::test(start_paused = true)]
async fn order_matters_in_lists_but_not_in_sets_and_maps() {
    #[derive(Deserialize, Serialize)]
    struct Cart {
        items: HashSet<u32>,
        counts: HashMap<u32, u32>,
    }
    let cart = || Cart { items: (0..50).collect(), counts: (0..50).map(|n| (n, n)).collect() };
    assert!(joins(vec![cart()], vec![cart()]).await);
    assert!(!joins(cart(), Cart { items: (1..51).collect(), ..cart() }).await);
    assert!(joins(vec![2, 1], BTreeSet::from([1, 2])).await);
    assert!(!joins(vec![2, 1], vec![1, 2]).await);
    assert!(!joins((2, 1), (1, 2)).await);
}

#[tokio::test(start_paused = true)]
async fn omitted_value_other_variant_or_last_digit_conflicts() {
    #[derive(Deserialize, Serialize)]
    enum Payment {
        Card(u32),
        Invoice(u32),
        Cash {
            #[serde(skip_serializing_if = "Option::is_none")]
            coupon: Option<u32>,
        },
    }
    assert!(!joins(Payment::Card(1), Payment::Invoice(1)).await);
    assert!(!joins(Payment::Cash { coupon: None }, Payment::Cash { coupon: Some(1) }).await);
    assert!(!joins(Payment::Cash { coupon: Some(1) }, Payment::Cash { coupon: None }).await);
    let counts = |value| read::<HashMap<String, u32>>(value);
    assert!(!joins(counts(json!({ "a": 1 })), counts(json!({ "a": 1, "b": 1 }))).await);
    assert!(!joins(u128::MAX, u128::MAX - 1).await);
    assert!(joins(u128::MAX, u128::MAX).await);
}
