//! A custom store that cannot share transactions, or cannot check them.

use acemq::{
    Result,
    consume::{
        BatchClaim, CommitError, KeyClaim, SharedTransactionalStore, TransactionClaim,
        Transactional, TransactionalStore,
    },
    idempotency::{TypedClaim, TypedKey},
};

use super::*;

/// Logs how many handlers each commit had.
#[derive(Clone, Default)]
struct Store {
    commits: Log<u32>,
    can_share: bool,
}

impl Transactional for Store {
    type Transaction = u32;

    async fn roll_back(&self, _: u32) -> bool {
        false
    }

    fn is_conflict(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }

    fn is_contention(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}

impl TransactionalStore for Store {
    async fn begin(&self, _: &TypedKey, _: Duration) -> TypedClaim<TransactionClaim<u32>> {
        Ok(Ok(TransactionClaim::Owned(0)))
    }

    async fn commit(&self, handlers: u32) -> Result<(), CommitError> {
        self.commits.lock().unwrap().push(handlers);
        Ok(())
    }

    fn set_handler_timeout(&mut self, _: Duration) {}

    fn retention(&self) -> Option<Duration> {
        None
    }
}

impl SharedTransactionalStore for Store {
    fn can_share(&self) -> bool {
        self.can_share
    }

    fn shared_lock_wait(&self) -> Option<Duration> {
        None
    }

    async fn begin_shared(&self, keys: &[TypedKey], _: Duration) -> Result<BatchClaim<u32>> {
        Ok(BatchClaim { transaction: 0, keys: vec![KeyClaim::Owned; keys.len()] })
    }

    async fn check_shared(&self, _: &mut u32) -> Result<bool> {
        Err(acemq::Error::new(ErrorKind::Unsupported, "cannot check the transaction"))
    }
}

async fn count(_: Message<Changed>, handlers: &mut u32) -> Handled {
    *handlers += 1;
    Ok(())
}

async fn drain_backlog(store: Store) {
    let (broker, mq) = client().await;
    let subscribe = mq.subscribe("billing", Router::new().on_event(count));
    let consumer = subscribe.in_shared_transaction(store).await.unwrap();
    consumer.pause().await.unwrap();
    for letter in 'a'..='h' {
        mq.send(&Changed(letter, 1)).await.unwrap();
    }
    consumer.resume().await.unwrap();
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(consumer.counters().retried, 0);
}

#[tokio::test(start_paused = true)]
async fn store_that_cannot_share_commits_each_message() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let store = Store::default();
    drain_backlog(store.clone()).await;
    assert_eq!(*store.commits.lock().unwrap(), [1; 8]);
    assert_eq!(log.lines_with(&["WARN", "cannot share transactions"]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn store_whose_check_fails_commits_no_shared_transaction() {
    let store = Store { can_share: true, ..Store::default() };
    drain_backlog(store.clone()).await;
    assert_eq!(*store.commits.lock().unwrap(), [1; 8]);
}
