//! One replica of a service whose messages are retried, forwarded and passed through a pipeline.
//! `scripts/check-rollback` also builds this file against the previous release, so it can use only
//! that API.

use std::{env, fs::File, path::PathBuf, process, time::Duration};

use acemq::{
    Client, ConsumerBuilder, Json, Message, Queue, RetryPolicy,
    claim_check::{ClaimCheck, FileClaimCheckStore},
    pipeline::Pipeline,
    streams::StreamOffset,
    topology::Stream,
};
use acemq_sql::{PostgresIdempotency, PostgresStreamCheckpoints, PostgresTx};
use anyhow::{Result, bail};
use sqlx::{PgConnection, PgPool, query_scalar};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

pub(crate) const QUEUES: [&str; 8] =
    ["codes", "imports", "keyed", "unkeyed", "scans", "filed", "reminders", "jobs"];
/// The store's directory, in the working directory.
pub(crate) const CLAIMS: &str = "claims";
/// How long a code or a reminder snoozes. It outlasts the retention of the reminders' inbox.
pub(crate) const SNOOZE: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Replica {
    mq: Client,
    pool: PgPool,
    release: String,
}

impl Replica {
    /// Records the run, and returns the number of earlier ones of that message in that queue.
    async fn note(&self, on: &mut PgConnection, message: &Message<i32>) -> Result<i64> {
        let insert = "INSERT INTO runs (queue, number, release) VALUES ($1, $2, $3) \
                      RETURNING (SELECT count(*) FROM runs WHERE queue = $1 AND number = $2)";
        let insert = query_scalar(insert).bind(message.queue()).bind(message.payload());
        Ok(insert.bind(&self.release).fetch_one(on).await?)
    }

    async fn handle(self, message: Message<i32>) -> Result<()> {
        let earlier = self.note(&mut *self.pool.acquire().await?, &message).await?;
        let mq = &self.mq;
        match (message.queue(), earlier) {
            ("codes", 0) => bail!("the mail server is busy"),
            ("codes", 1) | ("reminders", 0) => bail!(acemq::snooze(SNOOZE)),
            ("codes", _) => drop(mq.forward("login", "render", &message).await?),
            ("imports", _) => {
                for queue in ["keyed", "unkeyed"] {
                    mq.forward("", queue, &message).await?;
                }
            }
            ("scans", _) => {
                let filed = mq.publisher::<i32>("", "filed").codec(claim_check(CLAIMS));
                filed.send(message.payload()).await?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn pass(self, message: Message<i32>) -> Result<bool> {
        self.handle(message).await.map(|()| true)
    }

    /// Is slow, so that a kill returns the jobs that its replica has prefetched.
    async fn work(self, job: Message<i32>) -> Result<()> {
        sleep(Duration::from_millis(100)).await;
        self.handle(job).await
    }
}

pub(crate) fn claim_check(directory: impl Into<PathBuf>) -> ClaimCheck<Json, FileClaimCheckStore> {
    ClaimCheck::new(Json, FileClaimCheckStore::new(directory)).threshold(0)
}

mod on_demand {
    use super::*;

    /// Creates a file named after its process id once it has started.
    #[tokio::test]
    #[ignore = "the rollback test runs it"]
    async fn runs_until_sigterm() -> Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mq = acemq::connect(env::var("ACEMQ_LOGIN_BROKER")?).await?;
        let pool = PgPool::connect(&env::var("ACEMQ_LOGIN_DATABASE")?).await?;
        let release = env::var("ACEMQ_LOGIN_RELEASE")?;
        let replica = Replica { mq: mq.clone(), pool: pool.clone(), release };
        for queue in QUEUES {
            mq.declare_queue(&Queue::new(queue).dead_letters()).await?;
        }

        let keys = PostgresIdempotency::new(pool.clone());
        keys.create_table_if_absent().await?;
        let bare =
            |inbox| move |it: ConsumerBuilder<()>| it.idempotent(inbox).key_shared_with_family();
        let steps = Pipeline::builder(&mq, "login").with_state(replica.clone());
        let steps = steps.filter("render", Replica::pass).consumer(bare(keys.clone()));
        let _login =
            steps.last("mail", Replica::handle).consumer(bare(keys.clone())).start().await?;

        let by_body = |it: &Message<i32>| it.payload().to_string();
        let mut consumers = Vec::new();
        for consumer in [
            mq.consumer("codes").retry(RetryPolicy::fixed(2, Duration::from_millis(100))),
            mq.consumer("imports"),
            mq.consumer("keyed").idempotent(keys.clone()).idempotency_key(by_body),
            mq.consumer("unkeyed").idempotent(keys.clone()),
            mq.consumer("reminders").idempotent(keys.retention(SNOOZE / 2)),
        ] {
            consumers.push(consumer.with_state(replica.clone()).start(Replica::handle).await?);
        }
        for queue in ["scans", "filed"] {
            let consumer = mq.consumer(queue).codec(claim_check(CLAIMS));
            consumers.push(consumer.with_state(replica.clone()).start(Replica::handle).await?);
        }
        let jobs = mq.consumer("jobs").crash_limit(5).with_state(replica.clone());
        consumers.push(jobs.start(Replica::work).await?);

        mq.declare_stream(&Stream::new("audit")).await?;
        let checkpoints = PostgresStreamCheckpoints::new(pool);
        checkpoints.create_table_if_absent().await?;
        let audit = mq.stream_consumer("audit").from(StreamOffset::First).reader("audit");
        let note = async move |event: Message<i32>, tx: &mut PostgresTx| {
            replica.note(tx, &event).await.map(drop)
        };
        let _audit = audit.start_in_transaction(checkpoints, note).await?;

        File::create(process::id().to_string())?;
        terminate.recv().await;
        Ok(mq.close().await?)
    }
}
