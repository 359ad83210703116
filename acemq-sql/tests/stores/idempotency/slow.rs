//! Tests that need a database server, for its clock or its network connection.

use std::{assert_matches, time::Duration};

use acemq::{
    consume::{TransactionClaim, Transactional as _, TransactionalStore},
    idempotency::{Claim, IdempotencyStore, TypedKey},
};

use super::{
    database::{self, Database, Idempotency},
    suite::{expire, own},
};

// promise: BX-2
#[database::test]
async fn only_database_clock_counts_despite_skew() {
    let database = Database::create().await;
    database.idempotency().await;
    for years in [-5, 5] {
        let ahead = years * 365 * 24 * 3_600;
        // Any use of the host's clock would expire a one-hour lease immediately, or extend an
        // expired one by years.
        let hour = Duration::from_secs(3_600);
        let pool = database.pool_with_clock_skew(ahead).await.unwrap();
        let store = Idempotency::new(pool).lease(hour).retention(hour);
        let held = own(&store, "held").await;
        for _ in 0..2 {
            assert_eq!(store.try_claim("held").await.unwrap(), Claim::InProgress);
            let begun = store.begin(&TypedKey::untyped("held"), hour).await.unwrap().unwrap();
            assert_matches!(begun, TransactionClaim::InProgress);
            assert!(store.renew(&held).await.unwrap());
        }
        let done = own(&store, "done").await;
        store.confirm(&done).await.unwrap();
        let together = own(&store, "together").await;
        store.confirm_batch(std::slice::from_ref(&together)).await.unwrap();
        let begun = store.begin(&TypedKey::untyped("committed"), hour).await.unwrap().unwrap();
        let TransactionClaim::Owned(transaction) = begun else { panic!("a new key") };
        store.commit(transaction).await.unwrap();
        for key in ["done", "together", "committed"] {
            assert!(store.is_confirmed(key).await.unwrap(), "{key}");
            assert_eq!(store.try_claim(key).await.unwrap(), Claim::AlreadyConfirmed);
            let begun = store.begin(&TypedKey::untyped(key), hour).await.unwrap().unwrap();
            assert_matches!(begun, TransactionClaim::AlreadyConfirmed, "{key}");
        }
        assert_eq!(store.purge_expired().await.unwrap(), 0);

        // Two hours later on the database's clock, everything has expired.
        let later = database.pool_with_clock_skew(ahead + 2 * 3_600).await;
        let later = Idempotency::new(later.unwrap()).retention(hour);
        own(&later, "held").await;
        assert!(!later.is_confirmed("done").await.unwrap());
        let begun = later.begin(&TypedKey::untyped("committed"), hour).await.unwrap().unwrap();
        let TransactionClaim::Owned(transaction) = begun else { panic!("it is over") };
        later.roll_back(transaction).await;
        assert_eq!(later.purge_expired().await.unwrap(), 3);
        database.execute("DELETE FROM acemq_idempotency").await;
    }
}

// promise: ID-10
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_loss_at_any_claim_step_is_error() {
    let database = Database::create().await;
    let near = database.idempotency().await;
    let (proxy, pool) = database.distant_pool().await;
    let mut proxy = proxy.unwrap();
    proxy.delay(Duration::from_millis(8));
    let store = Idempotency::new(pool);
    let mut lost = 0;
    // Each round trip takes two steps, and a claim has up to six round trips.
    for step in 0..14 {
        let (done, dead) = (format!("done{step}"), format!("dead{step}"));
        let lease = own(&near, &done).await;
        near.confirm(&lease).await.unwrap();
        own(&near, &dead).await;
        expire(&database, &dead).await;
        for key in [&done, &dead] {
            // Opens a connection.
            assert!(!store.is_confirmed("never").await.unwrap());
            let claiming = tokio::spawn({
                let (store, key) = (store.clone(), key.clone());
                async move { store.try_claim(&key).await }
            });
            tokio::time::sleep(Duration::from_millis(step * 8 + 4)).await;
            proxy.cut().await;
            proxy.restore().await;
            match claiming.await.unwrap() {
                Err(error) => {
                    assert!(error.is_transient(), "{error}");
                    lost += 1;
                }
                Ok(Claim::AlreadyConfirmed) if key == &done => {}
                Ok(Claim::Owned(lease)) if key == &dead => {
                    assert!(near.renew(&lease).await.unwrap(), "it is not its row");
                }
                Ok(wrong) => panic!("{key}, cut after {step} steps: {wrong:?}"),
            }
        }
    }
    assert!(lost >= 6, "the connection was lost {lost} times only");
}

// promise: ID-27
#[database::test]
async fn statement_that_loses_a_deadlock_is_rerun() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let leases = [own(&store, "a").await, own(&store, "b").await];
    database.execute("CREATE TABLE ballast (n INT)").await;
    let lock = |key: &str, option: &str| {
        let row = format!("SELECT 1 FROM acemq_idempotency WHERE message_id = '{key}'");
        sqlx::raw_sql(sqlx::AssertSqlSafe(format!("{row} FOR UPDATE {option}")))
    };

    // InnoDB aborts the transaction that wrote less, and PostgreSQL the one that waited longer.
    let mut other = database.pool.begin().await.unwrap();
    for _ in 0..20 {
        sqlx::raw_sql("INSERT INTO ballast VALUES (1)").execute(&mut *other).await.unwrap();
    }
    lock("b", "").execute(&mut *other).await.unwrap();
    let close_the_cycle = async {
        let is_locked =
            async || lock("a", "SKIP LOCKED").fetch_all(&database.pool).await.unwrap().is_empty();
        testkit::eventually("the store locks a", Duration::from_secs(20), is_locked).await;
        // On a slow machine PostgreSQL can abort this side instead.
        let _ = lock("a", "").execute(&mut *other).await;
        other.rollback().await.unwrap();
    };
    let (confirmed, ()) = tokio::join!(store.confirm_batch(&leases), close_the_cycle);

    confirmed.unwrap();
    assert!(store.is_confirmed("a").await.unwrap() && store.is_confirmed("b").await.unwrap());
}
