//! Ordered claims, and claims with a byte limit.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Envelope, OutboxRecord,
    outbox::{
        ClaimRequest, OutboxStore,
        RelayOrder::{self, PerOrderingKey, Relaxed, Strict},
        store::ClaimedRecord,
    },
};

use super::{
    LEASE, add,
    database::{self, Database, FUTURE, Outbox},
    failure,
};
use crate::support::{ids, record_with_body};

async fn claim_in(outbox: &Outbox, order: RelayOrder, size: usize) -> Vec<ClaimedRecord> {
    outbox.claim(ClaimRequest::new(size, LEASE).order(order)).await.unwrap()
}

async fn give_back(outbox: &Outbox, records: &[ClaimedRecord]) {
    let claims: Vec<_> = records.iter().map(|record| record.claim().clone()).collect();
    outbox.give_back(&claims).await.unwrap();
}

/// A record whose `key` is both its routing key and its ordering key.
fn keyed(id: &str, key: &str) -> OutboxRecord {
    let envelope = Envelope::new("order.placed").with_id(id).with_ordering_key(key).unwrap();
    OutboxRecord::new("orders", key, "text/plain", "", &envelope).unwrap()
}

/// Records `a1 b1 a2 b2 …`, created in that order. The letter is the key.
fn in_turn(keys: &str, rounds: usize) -> Vec<OutboxRecord> {
    let round = |n| keys.chars().map(move |key| keyed(&format!("{key}{n}"), &key.to_string()));
    (1..=rounds).flat_map(round).collect()
}

async fn outbox_with(database: &Database, records: &[OutboxRecord]) -> Outbox {
    let outbox = database.outbox().await;
    add(database, &outbox, records).await;
    outbox
}

/// The states in which a record blocks later ones: claimed by another relay, not due, and
/// exhausted.
fn blockers() -> [String; 3] {
    [
        format!("locked_by = 'other', locked_until = {FUTURE}"),
        format!("attempts = 1, locked_until = {FUTURE}"),
        "attempts = 10".to_owned(),
    ]
}

// promise: OB-10
#[database::test]
async fn held_record_blocks_its_key_or_all_when_strict() {
    let database = Database::create().await;
    let outbox = outbox_with(&database, &in_turn("ab", 3)).await;
    for blocker in blockers() {
        database.execute(&format!("UPDATE acemq_outbox SET {blocker} WHERE id = 'a2'")).await;

        let claimed = claim_in(&outbox, Strict, 10).await;
        assert_eq!(ids(&claimed), ["a1", "b1"], "{blocker}");
        // The first record of each key is now claimed, and blocks the rest.
        assert!(claim_in(&outbox, Strict, 10).await.is_empty());
        assert!(claim_in(&outbox, PerOrderingKey, 10).await.is_empty());
        give_back(&outbox, &claimed).await;

        let claimed = claim_in(&outbox, PerOrderingKey, 10).await;
        assert_eq!(ids(&claimed), ["a1", "b1", "b2", "b3"], "{blocker}");
        give_back(&outbox, &claimed).await;

        // A relaxed claim overtakes it.
        let claimed = claim_in(&outbox, Relaxed, 10).await;
        assert_eq!(ids(&claimed), ["a1", "b1", "b2", "a3", "b3"], "{blocker}");
        give_back(&outbox, &claimed).await;
        database
            .execute("UPDATE acemq_outbox SET attempts = 0, locked_by = NULL, locked_until = NULL")
            .await;
    }
    assert_eq!(claim_in(&outbox, Strict, 10).await.len(), 6);
}

// promise: OB-10
#[database::test]
async fn failed_record_blocks_until_retry_or_discard() {
    let database = Database::create().await;
    let outbox = outbox_with(&database, &in_turn("a", 3)).await.max_attempts(1);
    let first = claim_in(&outbox, PerOrderingKey, 1).await;
    outbox.mark_failed(&[failure(first[0].claim(), "no", Duration::ZERO)]).await.unwrap();
    assert!(claim_in(&outbox, PerOrderingKey, 10).await.is_empty());
    assert!(claim_in(&outbox, Strict, 10).await.is_empty());

    assert!(outbox.retry("a1").await.unwrap());
    let again = claim_in(&outbox, Strict, 1).await;
    assert_eq!(ids(&again), ["a1"]);
    outbox.mark_failed(&[failure(again[0].claim(), "no", Duration::ZERO)]).await.unwrap();
    assert_eq!(outbox.discard("a1").await.unwrap(), acemq::outbox::Discard::Removed);
    assert_eq!(ids(&claim_in(&outbox, PerOrderingKey, 10).await), ["a2", "a3"]);
}

// promise: BX-5
#[database::test]
async fn many_keys_are_all_claimed_in_order() {
    let database = Database::create().await;
    let key = |n: usize| format!("k{:03}", n % 300);
    let records: Vec<_> = (0..900).map(|n| keyed(&format!("r{n:03}"), &key(n))).collect();
    let outbox = outbox_with(&database, &records).await;
    database.execute("UPDATE acemq_outbox SET attempts = 10 WHERE id IN ('r007', 'r320')").await;

    let mut order: BTreeMap<String, Vec<String>> = BTreeMap::new();
    loop {
        let claimed = claim_in(&outbox, PerOrderingKey, 64).await;
        if claimed.is_empty() {
            break;
        }
        for record in &claimed {
            let key = record.content().unwrap().routing_key().to_owned();
            order.entry(key).or_default().push(record.claim().id().to_owned());
        }
        let claims: Vec<_> = claimed.iter().map(|record| record.claim().clone()).collect();
        outbox.mark_published(&claims).await.unwrap();
    }
    // An exhausted record blocks all later records of its key.
    assert_eq!(order.len(), 299);
    assert_eq!(order.values().map(Vec::len).sum::<usize>(), 900 - 3 - 2);
    assert_eq!(order["k020"], ["r020"]);
    for ids in order.values() {
        assert!(ids.is_sorted(), "{ids:?}");
    }
}

// promise: BX-5
#[database::test(flavor = "multi_thread", worker_threads = 4)]
async fn racing_ordered_claims_never_overtake() {
    let database = Database::create().await;
    let outbox = outbox_with(&database, &in_turn("abc", 60)).await;
    // Records that are about to be marked, and so may no longer block a claim.
    let done = Arc::new(Mutex::new(HashSet::new()));
    let mut relays = tokio::task::JoinSet::new();
    for (order, size) in [(PerOrderingKey, 3), (Strict, 5), (PerOrderingKey, 7), (Strict, 11)] {
        let (store, done) = (outbox.clone(), Arc::clone(&done));
        relays.spawn(async move {
            for _ in 0..40 {
                let claimed = claim_in(&store, order, size).await;
                for record in &claimed {
                    let id = record.claim().id();
                    let place: usize = id[1..].parse().unwrap();
                    let before = format!("{}{}", &id[..1], place - 1);
                    let mut done = done.lock().unwrap();
                    assert!(place == 1 || done.contains(&before), "{:?}", ids(&claimed));
                    done.insert(id.to_owned());
                }
                let claims: Vec<_> = claimed.iter().map(|one| one.claim().clone()).collect();
                store.mark_published(&claims).await.unwrap();
            }
        });
    }
    while let Some(ended) = relays.join_next().await {
        ended.unwrap();
    }
}

#[database::test]
async fn claim_respects_byte_limit_with_at_least_one() {
    let database = Database::create().await;
    let sizes = [10, 2_000_000, 400, 500, 600];
    let records: Vec<_> = sizes
        .iter()
        .enumerate()
        .map(|(n, size)| record_with_body(&n.to_string(), &vec![b'x'; *size]))
        .collect();
    let outbox = outbox_with(&database, &records).await;
    for order in [Relaxed, PerOrderingKey, Strict] {
        let request = ClaimRequest::new(10, LEASE).bytes(1_000).order(order);
        let mut batches = Vec::new();
        loop {
            let claimed = outbox.claim(request).await.unwrap();
            if claimed.is_empty() {
                break;
            }
            batches.push(ids(&claimed).join(" "));
            let claims: Vec<_> = claimed.iter().map(|record| record.claim().clone()).collect();
            outbox.mark_published(&claims).await.unwrap();
        }
        assert_eq!(batches, ["0", "1", "2 3", "4"], "{order:?}");
        database.execute("UPDATE acemq_outbox SET published_at = NULL").await;
    }
}
