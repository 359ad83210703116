//! Batches in one transaction, and claims of several keys.

use std::{
    assert_matches,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::support::untyped;
use acemq::{
    Consumer, ErrorKind, HandlerError, Message,
    consume::{
        BatchClaim, BatchTransactionalStore as _, KeyClaim, Router, TransactionalStore as _,
    },
    idempotency::{Claim, IdempotencyStore as _},
};
use testkit::eventually;

use super::{
    Handled, Idempotency, LOCK_WAIT, MOMENT, SERIALIZABLE, SOON, Shop, Transaction,
    database::{self, FUTURE, PAST},
    settled, take_effect,
};

/// The payloads of each handler call.
type Calls = Arc<Mutex<Vec<String>>>;

async fn handle(calls: Calls, messages: Vec<Message<String>>, open: &mut Transaction) -> Handled {
    let payloads: Vec<&str> = messages.iter().map(|it| it.payload().as_str()).collect();
    calls.lock().unwrap().push(payloads.join(" "));
    if let Some((read, usual)) = LOCK_WAIT {
        let wait: String = sqlx::query_scalar(read).fetch_one(&mut **open).await?;
        assert_eq!(wait, usual, "the handler inherited the claim's lock timeout");
    }
    for message in &messages {
        take_effect(open, message).await?;
    }
    if payloads.contains(&"fail") { Err(HandlerError::from("on purpose")) } else { Ok(()) }
}

/// Starts a consumer whose first batch has all of these orders.
async fn start(shop: &Shop, ids: &[&str]) -> (Consumer, Calls) {
    for id in ids {
        shop.send(id).await;
    }
    let (calls, size) = (Calls::default(), ids.len().try_into().unwrap());
    let builder = shop.consumer().batch(size, SOON * 10).with_state(Arc::clone(&calls));
    (builder.start_in_transaction(shop.store.clone(), handle).await.unwrap(), calls)
}

// promise: BX-13, ID-23
#[database::test]
async fn batch_commits_new_messages_and_skips_duplicates() {
    let shop = Shop::open().await;
    shop.write_row("done", "CONFIRMED", FUTURE).await;
    shop.write_row("old", "CONFIRMED", PAST).await;
    shop.write_row("dead", "CLAIMED", PAST).await;
    let (consumer, calls) = start(&shop, &["b", "done", "old", "a", "b", "dead"]).await;
    settled(&consumer, 6).await;
    assert_eq!(*calls.lock().unwrap(), ["b a", "dead"]);
    assert_eq!((shop.effects().await, shop.confirmed().await), (3, 3));
    assert_eq!(consumer.counters().duplicates, 3);

    // A batch of duplicates runs no handler.
    for id in ["a", "b", "old", "dead", "done", "a"] {
        shop.send(id).await;
    }
    settled(&consumer, 12).await;
    assert_eq!(calls.lock().unwrap().len(), 2);
    assert_eq!(shop.effects().await, 3);
    consumer.close().await.unwrap();
    shop.assert_no_open_transaction(&shop.database.pool).await;
}

// promise: BX-13, RT-9
#[database::test]
async fn failed_batch_rolls_back_and_others_apply_once() {
    let shop = Shop::open().await;
    let (consumer, calls) = start(&shop, &["a", "fail", "b"]).await;
    eventually("one is dead-lettered", SOON, async || shop.ready(".dlq").await == 1).await;
    settled(&consumer, 2).await;
    assert_eq!(*calls.lock().unwrap(), ["a fail b", "a", "fail", "b"]);
    assert_eq!((shop.effects().await, shop.confirmed().await), (2, 2));
    assert_eq!(consumer.counters().duplicates, 0);
}

// promise: BX-13, RT-9
#[database::test]
async fn named_message_rolls_back_and_the_others_commit_as_one_batch() {
    let mut shop = Shop::open().await;
    shop.queue.push_str(".named");
    let reject = async |calls: Calls, batch: Vec<Message<String>>, open: &mut Transaction| {
        let bad = batch.iter().position(|message| message.payload() == "bad");
        handle(calls, batch, open).await?;
        let named = |index| acemq::failed_items([(index, acemq::fatal("on purpose"))]);
        bad.map_or(Ok(()), |index| Handled::Err(named(index).into()))
    };
    let calls = Calls::default();
    let router = Router::with_state(Arc::clone(&calls)).on(&shop.queue, reject);
    let subscribe = shop.mq.subscribe(&shop.queue, router).batch(3, SOON / 100);
    let consumer = subscribe.in_transaction(shop.store.clone()).await.unwrap();
    consumer.pause().await.unwrap();
    for id in ["a", "bad", "b"] {
        shop.send(id).await;
    }
    consumer.resume().await.unwrap();
    eventually("one is dead-lettered", SOON, async || shop.ready(".dlq").await == 1).await;
    eventually("two are handled", SOON, async || consumer.counters().acknowledged == 2).await;
    assert_eq!(*calls.lock().unwrap(), ["a bad b", "a b"]);
    assert_eq!((shop.effects().await, shop.confirmed().await), (2, 2));
}

// promise: BX-13
#[database::test]
async fn subscription_commits_a_batch_once_after_its_snooze_has_rolled_back() {
    let mut shop = Shop::open().await;
    shop.queue.push_str(".batches");
    let snooze_at_first =
        async |calls: Calls, batch: Vec<Message<String>>, open: &mut Transaction| {
            handle(Arc::clone(&calls), batch, open).await?;
            let is_ready = calls.lock().unwrap().len() > 3;
            if is_ready { Ok(()) } else { Handled::Err(acemq::snooze(MOMENT).into()) }
        };
    let calls = Calls::default();
    let router = Router::with_state(Arc::clone(&calls)).on(&shop.queue, snooze_at_first);
    let subscribe = shop.mq.subscribe(&shop.queue, router).batch(2, SOON / 100);
    let consumer = subscribe.in_transaction(shop.store.clone()).await.unwrap();
    consumer.pause().await.unwrap();
    for id in ["a", "b"] {
        shop.send(id).await;
    }
    consumer.resume().await.unwrap();
    eventually("both are handled", SOON, async || consumer.counters().acknowledged == 2).await;
    assert_eq!(calls.lock().unwrap().iter().map(String::len).collect::<Vec<_>>(), [3; 4]);
    assert_eq!((shop.effects().await, consumer.counters().snoozed), (2, 6));

    for id in ["a", "c", "d"] {
        shop.send(id).await;
    }
    eventually("all are handled", SOON, async || consumer.counters().acknowledged == 5).await;
    assert_eq!((shop.effects().await, consumer.counters().duplicates), (4, 1));
}

// promise: ID-5
#[database::server_test]
async fn batch_wait_for_other_transaction_is_bounded() {
    let shop = Shop::open().await;
    let other = Idempotency::new(shop.database.another_pool().await);
    let BatchClaim { transaction, keys } =
        other.begin_batch(&untyped(&[&shop.key("taken")]), MOMENT).await.unwrap();
    assert_eq!(keys, [KeyClaim::Owned]);
    assert!(shop.store.claim_batch(&untyped(&["free", &shop.key("taken")])).await.is_err());
    assert_eq!(shop.store.size().await.unwrap(), 0, "a failed claim left a lease");
    let (consumer, calls) = start(&shop, &["a", "b", "taken"]).await;
    eventually("the others are handled", SOON, async || shop.effects().await == 2).await;
    other.commit(transaction).await.unwrap();
    consumer.close().await.unwrap();
    assert_eq!(*calls.lock().unwrap(), ["a", "b"]);
    assert_eq!(consumer.counters().duplicates + shop.ready("").await, 1);
}

// promise: ID-4, ID-10, BX-11
#[database::test]
async fn claim_batch_claims_free_and_reports_confirmed() {
    let shop = Shop::open().await;
    shop.write_row("done", "CONFIRMED", FUTURE).await;
    shop.write_row("taken", "CLAIMED", FUTURE).await;
    shop.write_row("old", "CONFIRMED", PAST).await;
    let known = ["done", "taken", "old"].map(|id| shop.key(id));
    let free = ["k", "K", "k ", "it's \\ \"$1\" <rows> ü", "007"];
    let keys: Vec<&str> = known.iter().map(String::as_str).chain(free).collect();
    let claims = shop.store.claim_batch(&untyped(&keys)).await.unwrap();
    assert_eq!(claims[..3], [Some(Claim::AlreadyConfirmed), None, None]);
    assert_eq!(claims.len(), keys.len());
    for (claim, key) in claims[3..].iter().zip(free) {
        let Some(Claim::Owned(lease)) = claim else { panic!("{key:?} is {claim:?}") };
        assert_eq!(shop.store.try_claim(key).await.unwrap(), Claim::InProgress);
        assert!(lease.key() == key && shop.store.renew(lease).await.unwrap());
    }
    assert_eq!(shop.store.claim_batch(&untyped(&[])).await.unwrap(), []);
    assert_eq!(
        shop.store.claim_batch(&untyped(&["a", ""])).await.unwrap_err().kind(),
        ErrorKind::Config
    );
    shop.database.execute("DROP TABLE acemq_idempotency").await;
    assert_eq!(
        shop.store.claim_batch(&untyped(&free)).await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    let error = shop.store.begin_batch(&untyped(&free), MOMENT).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[database::test]
async fn batch_claims_work_serializable_and_unprepared() {
    let shop = Shop::open().await;
    shop.write_row("done", "CONFIRMED", FUTURE).await;
    let serializable = shop.database.pool_after(SERIALIZABLE).await;
    let unprepared = shop.database.pool_without_prepared_statements().await;
    for (pool, new) in [(serializable, "s'"), (unprepared, "u'")] {
        let (store, done) = (Idempotency::new(pool), shop.key("done"));
        let claim = store.begin_batch(&untyped(&[new, &done]), MOMENT).await.unwrap();
        assert_eq!(claim.keys, [KeyClaim::Owned, KeyClaim::AlreadyConfirmed]);
        store.commit(claim.transaction).await.unwrap();
        let claims = store.claim_batch(&untyped(&[new, &new.repeat(2)])).await.unwrap();
        assert_matches!(claims[..], [Some(Claim::AlreadyConfirmed), Some(Claim::Owned(_))]);
    }
}

// promise: ID-11
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_batches_in_opposite_order_own_each_key_once() {
    let shop = Shop::open().await;
    let other = Idempotency::new(shop.database.another_pool().await);
    let commit = async |store: &Idempotency, keys: &[&str]| {
        let claim = store.begin_batch(&untyped(keys), Duration::from_secs(20)).await.unwrap();
        store.commit(claim.transaction).await.unwrap();
        claim.keys.iter().filter(|it| **it == KeyClaim::Owned).count()
    };
    // Above the length at which MariaDB rewrites an IN list.
    let keys: Vec<String> = (0..1_100).map(|n| format!("k-{n}")).collect();
    let ascending: Vec<&str> = keys.iter().map(String::as_str).collect();
    let descending: Vec<&str> = ascending.iter().rev().copied().collect();
    let (ours, theirs) = tokio::join!(commit(&shop.store, &ascending), commit(&other, &descending));
    assert_eq!((ours + theirs, shop.confirmed().await), (1_100, 1_100));
}
