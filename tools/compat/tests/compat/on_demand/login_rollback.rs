//! Replicas of the previous release and of this one pass each other's messages on.

use std::{
    env,
    process::{Command, Stdio},
    time::Duration,
};

use acemq::{Client, claim_check::FileClaimCheckStore};
use anyhow::{Context as _, Result, ensure};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use sqlx::{PgPool, query_scalar};
use testkit::{BrokerVersion, Fleet, PostgresDatabase, Signal, VirtualHost, eventually};
use tokio::time::Instant;

use crate::{
    DEADLINE,
    login::{CLAIMS, QUEUES, claim_check},
};

const OLD: &str = "old";
const NEW: &str = "new";
/// A message's runs in these queues follow each other.
const HOPS: [[&str; 2]; 5] = [
    ["codes", "codes"],
    ["codes", "login.render"],
    ["login.render", "login.mail"],
    ["imports", "keyed"],
    ["scans", "filed"],
];

struct Service {
    replicas: Fleet,
    mq: Client,
    plain: Channel,
    pool: PgPool,
    host: VirtualHost,
    database: PostgresDatabase,
    /// The number of messages that were sent to each queue.
    sent: i32,
}

impl Service {
    async fn new() -> Result<(Self, Connection)> {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let database = PostgresDatabase::create().await;
        let pool = PgPool::connect(database.url()).await?;
        let runs = "CREATE TABLE runs (position SERIAL, queue TEXT, number INT, release TEXT)";
        sqlx::raw_sql(runs).execute(&pool).await?;
        let replicas = Fleet::new(DEADLINE);
        FileClaimCheckStore::new(replicas.directory().join(CLAIMS)).create_if_absent().await?;
        let connection = Connection::connect(&host.url(), ConnectionProperties::default()).await?;
        let (mq, plain) = (acemq::connect(host.url()).await?, connection.create_channel().await?);
        Ok((Self { replicas, mq, plain, pool, host, database, sent: 0 }, connection))
    }

    fn command(&self, release: &str) -> Result<Command> {
        let program = match release {
            OLD => env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?,
            _ => env::current_exe()?.into(),
        };
        let mut command = Command::new(program);
        command
            .args(["--ignored", "--exact", "login::on_demand::runs_until_sigterm", "--nocapture"])
            .env("ACEMQ_LOGIN_BROKER", self.host.url())
            .env("ACEMQ_LOGIN_DATABASE", self.database.url())
            .env("ACEMQ_LOGIN_RELEASE", release)
            .current_dir(self.replicas.directory())
            .stdout(Stdio::null());
        Ok(command)
    }

    async fn start(&mut self, release: &str) -> Result<()> {
        let command = self.command(release)?;
        self.replicas.start([command]).await;
        Ok(())
    }

    async fn send_round(&mut self) -> Result<()> {
        let scans = self.mq.publisher::<i32>("", "scans");
        let scans = scans.codec(claim_check(self.replicas.directory().join(CLAIMS)));
        // An odd count, so that the replicas' turns shift between the rounds.
        for number in self.sent..self.sent + 11 {
            self.mq.send_to_queue("codes", &number).expiration(Duration::from_hours(1)).await?;
            for queue in ["reminders", "audit"] {
                self.mq.send_to_queue(queue, &number).await?;
            }
            scans.send(&number).await?;
            let (body, without_id) = (number.to_string(), BasicProperties::default());
            let (exchange, queue, options) = ("".into(), "imports".into(), Default::default());
            self.plain.basic_publish(exchange, queue, options, body.as_bytes(), without_id).await?;
            self.sent += 1;
        }
        Ok(())
    }

    async fn count(&self, sql: &'static str, queue: &str) -> i64 {
        query_scalar(sql).bind(queue).fetch_one(&self.pool).await.unwrap_or(-1)
    }

    async fn runs(&self, queue: &str) -> i64 {
        self.count("SELECT count(*) FROM runs WHERE queue = $1", queue).await
    }

    async fn ready(&self, queue: &str) -> i64 {
        let queue = self.mq.inspect_queue(queue).await.ok().flatten();
        queue.map_or(-1, |queue| queue.messages.cast_signed())
    }

    /// Waits until each message has had its runs. An import without a key is parked, and so is a
    /// reminder that has snoozed in 0.3.0.
    async fn settle(&self) {
        let sent = i64::from(self.sent);
        for queue in ["login.render", "login.mail", "keyed", "filed", "audit"] {
            eventually(queue, DEADLINE, async || self.runs(queue).await == sent).await;
        }
        eventually("unkeyed", DEADLINE, async || self.ready("unkeyed.parked").await == sent).await;
        eventually("reminders", DEADLINE, async || {
            self.runs("reminders").await + self.ready("reminders.parked").await == 2 * sent
        })
        .await;
    }

    /// Whether each hop has led from each release to the other.
    async fn has_crossed(&self) -> Result<bool> {
        let directions = "SELECT count(DISTINCT a.release) FROM runs AS a JOIN runs AS b USING (number) \
                          WHERE a.queue = $1 AND b.queue = $2 AND a.release <> b.release AND \
                          a.position = (SELECT max(position) FROM runs WHERE queue = $1 \
                          AND number = b.number AND position < b.position)";
        for [from, to] in HOPS {
            let count: i64 =
                query_scalar(directions).bind(from).bind(to).fetch_one(&self.pool).await?;
            if count < 2 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Kills the oldest replica while it holds jobs.
    async fn crash_oldest(&mut self, jobs: std::ops::Range<i32>) -> Result<()> {
        self.mq.publisher::<i32>("", "jobs").send_all(&Vec::from_iter(jobs.clone())).await?;
        self.replicas.stop_oldest(Signal::KILL).await;
        let distinct = "SELECT count(DISTINCT number) FROM runs WHERE queue = $1";
        let is_done = async || self.count(distinct, "jobs").await == i64::from(jobs.end);
        eventually("every job has run", DEADLINE, is_done).await;
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn copies_of_either_release_are_handled_through_upgrade_and_rollback() -> Result<()> {
    let (mut service, _connection) = Service::new().await?;
    service.start(OLD).await?;
    service.send_round().await?;
    service.start(NEW).await?;
    let deadline = Instant::now() + DEADLINE;
    while !service.has_crossed().await? {
        ensure!(Instant::now() < deadline, "the releases have not shared the work");
        service.send_round().await?;
        service.settle().await;
    }

    // Each release takes over the other's waiting messages and checkpoint, and then its crashed jobs.
    for next in [OLD, NEW] {
        service.send_round().await?;
        service.replicas.stop_oldest(Signal::TERM).await;
        service.send_round().await?;
        service.settle().await;
        service.start(next).await?;
    }
    service.crash_oldest(0..20).await?;
    service.start(OLD).await?;
    service.crash_oldest(20..40).await?;
    service.replicas.stop_oldest(Signal::TERM).await;

    service.settle().await;
    for queue in QUEUES.into_iter().chain(["login.render", "login.mail"]) {
        ensure!(service.ready(&format!("{queue}.dlq")).await == 0, "{queue} has dead letters");
        let may_park = matches!(queue, "unkeyed" | "reminders");
        let parked = service.ready(&format!("{queue}.parked")).await;
        ensure!(may_park == (parked > 0), "{queue} has {parked} parked messages");
    }
    Ok(())
}
