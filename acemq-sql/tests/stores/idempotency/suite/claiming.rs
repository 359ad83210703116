use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::idempotency::{Claim, IdempotencyStore};

use super::{
    database::{self, Database, FUTURE, Idempotency},
    expire, own,
};

// promise: ID-4, ID-9
#[database::test]
async fn claim_goes_owned_in_progress_confirmed() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let other = Idempotency::new(database.another_pool().await);
    assert!(!store.is_confirmed("k").await.unwrap());
    let lease = own(&store, "k").await;
    assert!(lease.token().len() <= 64);
    assert_eq!(store.try_claim("k").await.unwrap(), Claim::InProgress);
    assert_eq!(other.try_claim("k").await.unwrap(), Claim::InProgress);
    assert!(!other.is_confirmed("k").await.unwrap());
    store.confirm(&lease).await.unwrap();
    store.confirm(&lease).await.unwrap();
    assert_eq!(other.try_claim("k").await.unwrap(), Claim::AlreadyConfirmed);
    assert!(other.is_confirmed("k").await.unwrap());
    assert!(!matches!(store.try_claim("k").await.unwrap(), Claim::Owned(_)));
}

// promise: ID-11
#[database::test(flavor = "multi_thread", worker_threads = 4)]
async fn racing_replicas_have_one_owner_per_key() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let other = Idempotency::new(database.another_pool().await);
    let wins = Arc::new(AtomicUsize::new(0));
    let mut racers = tokio::task::JoinSet::new();
    for racer in 0..8 {
        let store = if racer % 2 == 0 { store.clone() } else { other.clone() };
        let wins = Arc::clone(&wins);
        racers.spawn(async move {
            for key in 0..40 {
                match store.try_claim(&format!("k{key}")).await.unwrap() {
                    Claim::Owned(_) => {
                        wins.fetch_add(1, Ordering::Relaxed);
                    }
                    Claim::InProgress => {}
                    Claim::AlreadyConfirmed => panic!("nobody confirmed"),
                }
            }
        });
    }
    while let Some(racer) = racers.join_next().await {
        racer.unwrap();
    }
    assert_eq!(wins.load(Ordering::Relaxed), 40);
}

// promise: ID-11, ID-15
#[database::test(flavor = "multi_thread", worker_threads = 4)]
async fn racing_replicas_have_one_takeover_of_expired_claim() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let other = Idempotency::new(database.another_pool().await);
    for _ in 0..10 {
        own(&store, "k").await;
        expire(&database, "k").await;
        let mut racers = tokio::task::JoinSet::new();
        for racer in 0..8 {
            let store = if racer % 2 == 0 { store.clone() } else { other.clone() };
            racers.spawn(
                async move { matches!(store.try_claim("k").await.unwrap(), Claim::Owned(_)) },
            );
        }
        assert_eq!(racers.join_all().await.into_iter().filter(|won| *won).count(), 1);
        database.execute("DELETE FROM acemq_idempotency").await;
    }
}

// promise: ID-17
#[database::test]
async fn default_store_counts_confirmed_key_until_it_is_purged() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    assert_eq!(IdempotencyStore::retention(&store), Some(Duration::from_hours(7 * 24)));
    store.confirm(&own(&store, "k").await).await.unwrap();
    expire(&database, "k").await;
    assert!(store.is_confirmed("k").await.unwrap());
    assert_eq!(store.try_claim("k").await.unwrap(), Claim::AlreadyConfirmed);
    assert_eq!(store.purge_expired().await.unwrap(), 1);
    own(&store, "k").await;
}

// promise: ID-15, ID-18
#[database::test]
async fn takeover_warns_for_claim_but_not_confirmation() {
    let database = Database::create().await;
    let store = database.idempotency().await.retention(Duration::from_hours(24));
    let (log, _guard) = testkit::logs::of_this_thread();
    own(&store, "dead").await;
    expire(&database, "dead").await;
    assert_eq!(log.lines_with(&["WARN acemq"]).len(), 0);
    own(&store, "dead").await;
    assert_eq!(log.lines_with(&["WARN acemq"]).len(), 1);
    let lease = own(&store, "done").await;
    store.confirm(&lease).await.unwrap();
    expire(&database, "done").await;
    own(&store, "done").await;
    assert_eq!(log.lines_with(&["WARN acemq"]).len(), 1);
}

// promise: ID-16, BX-3
#[database::test]
async fn lost_lease_can_confirm_but_not_release_or_renew() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let lost = own(&store, "k").await;
    expire(&database, "k").await;
    // Another handler on the same store.
    let held = own(&store, "k").await;
    store.release(&lost).await.unwrap();
    assert!(!store.renew(&lost).await.unwrap());
    assert_eq!(store.try_claim("k").await.unwrap(), Claim::InProgress);

    store.confirm(&lost).await.unwrap();
    store.release(&held).await.unwrap();
    assert!(!store.renew(&held).await.unwrap());
    assert_eq!(store.try_claim("k").await.unwrap(), Claim::AlreadyConfirmed);
}

#[database::test]
async fn release_frees_key_and_confirm_survives_purge() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let lease = own(&store, "k").await;
    store.release(&lease).await.unwrap();
    assert_eq!(store.size().await.unwrap(), 0);
    let lease = own(&store, "k").await;
    database.execute("DELETE FROM acemq_idempotency").await;
    store.confirm(&lease).await.unwrap();
    assert!(store.is_confirmed("k").await.unwrap());
    assert_eq!(database.text("claimed_by", "FROM acemq_idempotency").await, None);
}

// promise: BX-2
#[database::test]
async fn lease_and_retention_use_database_clock() {
    let database = Database::create().await;
    let hours = |n: u64| Duration::from_secs(n * 3_600);
    let store = database.idempotency().await.lease(hours(2)).retention(hours(3));
    let lease = own(&store, "k").await;
    let beyond = format!("FROM acemq_idempotency WHERE expires_at > {FUTURE}");
    assert_eq!(database.text("count(*)", &beyond).await.unwrap(), "1");
    expire(&database, "k").await;
    assert!(store.renew(&lease).await.unwrap(), "nobody took it over");
    assert_eq!(database.text("count(*)", &beyond).await.unwrap(), "1");
    store.confirm(&lease).await.unwrap();
    assert_eq!(database.text("count(*)", &beyond).await.unwrap(), "1");
    let short = store.clone().retention(Duration::from_secs(60));
    assert_eq!(IdempotencyStore::lease(&short), Some(Duration::from_secs(60)));
}

// promise: ID-17
#[database::test]
async fn duplicate_after_retention_is_handled_again() {
    let database = Database::create().await;
    let store = database.idempotency().await.retention(Duration::from_hours(24));
    let lease = own(&store, "k").await;
    store.confirm(&lease).await.unwrap();
    expire(&database, "k").await;
    assert!(!store.is_confirmed("k").await.unwrap());
    own(&store, "k").await;
}

#[database::test]
async fn confirm_batch_includes_purged_and_taken_over_keys() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let keys = ["it's", "\\", "b", "taken over", "purged"];
    let mut leases = Vec::new();
    for key in keys {
        leases.push(own(&store, key).await);
    }
    own(&store, "other").await;
    expire(&database, "taken over").await;
    own(&store, "taken over").await;
    store.confirm_batch(&leases[..4]).await.unwrap();
    for key in &keys[..4] {
        assert!(store.is_confirmed(key).await.unwrap(), "{key}");
    }
    assert!(!store.is_confirmed("purged").await.unwrap());
    assert_eq!(store.try_claim("other").await.unwrap(), Claim::InProgress);

    database.execute("DELETE FROM acemq_idempotency WHERE message_id = 'purged'").await;
    // Repeated confirmations are harmless.
    for _ in 0..2 {
        store.confirm_batch(&[leases.clone(), leases.clone()].concat()).await.unwrap();
    }
    for key in keys {
        assert!(store.is_confirmed(key).await.unwrap(), "{key}");
    }
    store.confirm_batch(&[]).await.unwrap();
    let held = "acemq_idempotency WHERE claimed_by IS NOT NULL";
    assert_eq!(database.count(held).await, 1);
}
