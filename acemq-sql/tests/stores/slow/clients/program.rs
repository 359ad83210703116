//! A subscription whose handler does what its message says.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{Envelope, Message, OutboxRecord, RetryPolicy, consume::Router, testing::MemoryBroker};
use acemq_sql::{PostgresOutbox, SqlIdempotency, driver};
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, PgPool, Postgres, Row as _};
use testkit::{eventually, unique};

use super::{Client, Handled, Wrapper};

pub(super) const SOON: Duration = Duration::from_secs(60);

/// Twice the lock limit of a shared transaction.
const RIVAL_HOLDS: &str = "SELECT pg_sleep(0.04)";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    Run(String),
    Nested(String),
    /// Runs an action. If its error has this text, runs the others instead of failing.
    Catch(Box<Self>, String, Vec<Self>),
    /// Runs the actions only the first time that the handler gets this message.
    Once(Vec<Self>),
    /// Another client takes this advisory lock, and holds it for a while.
    Rival(i32),
    Add(String),
    SetTimer(String),
    CancelTimer(String),
    ExhaustPool,
    /// Fails with the timeout of another pool, while ours is fully open but has idle connections.
    ExhaustOtherPool,
    /// Fails with an error of another library that has this text.
    Fail(String),
    /// Fails with an error of another database.
    FailInSqlite,
    Reject,
}

/// A message. The handler writes its attempt to `handled`, and then runs the actions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Program {
    pub(super) id: String,
    pub(super) actions: Vec<Action>,
    pub(super) wrapper: Wrapper,
}

pub(super) struct Service<C: Client> {
    pool: C,
    other_pool: C,
    inbox: SqlIdempotency<Postgres, C::Source>,
    outbox: PostgresOutbox,
    direct: PgPool,
    seen: Mutex<HashSet<String>>,
    /// The connections that exhaust the pool. They stay in use until the next run.
    held: Mutex<Option<Box<dyn Send>>>,
}

impl<C: Client> Service<C> {
    /// The client connects to `client_url`, and everything else to `url`.
    pub(super) async fn new(url: &str, client_url: &str, tables: &str) -> Arc<Self> {
        let direct = driver::connect(url).await.unwrap();
        let pool = C::pool(client_url).await;
        let inbox = pool.inbox(direct.clone());
        let outbox = PostgresOutbox::new(direct.clone());
        let mut sql = inbox.schema_statements();
        sql.extend(outbox.schema_statements());
        sql.push("CREATE TABLE handled (id TEXT, attempt INT, xid BIGINT)".to_owned());
        sql.push(tables.to_owned());
        sqlx::raw_sql(AssertSqlSafe(sql.join("; "))).execute(&direct).await.unwrap();
        let seen = Mutex::default();
        let other_pool = C::pool(client_url).await;
        Arc::new(Self { pool, other_pool, inbox, outbox, direct, seen, held: Mutex::default() })
    }

    /// Tells the outbox of an unused service that transactions set their role.
    pub(super) fn with_roles(self: Arc<Self>) -> Arc<Self> {
        let mut service = Arc::into_inner(self).unwrap();
        service.outbox = service.outbox.transactions_set_role();
        Arc::new(service)
    }

    /// Delivers the programs at once to a new subscription. Returns the ids of its dead letters.
    pub(super) async fn handle(
        self: &Arc<Self>,
        programs: &[Program],
        shares: bool,
    ) -> Vec<String> {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        let queue = unique("orders");
        let router = Router::with_state(Arc::clone(self)).on(&queue, handle::<C>);
        let subscribe = mq.subscribe(&queue, router).retry(RetryPolicy::fixed(2, Duration::ZERO));
        let consumer = match shares {
            true => subscribe.in_shared_transaction(self.inbox.clone()).await.unwrap(),
            false => subscribe.in_transaction(self.inbox.clone()).await.unwrap(),
        };
        consumer.pause().await.unwrap();
        for program in programs {
            mq.send_to_queue(&queue, program).id(&*program.id).await.unwrap();
        }
        consumer.resume().await.unwrap();
        eventually("all are settled", SOON, async || {
            let counters = consumer.counters();
            let settled = counters.acknowledged + counters.rejected + counters.dead_lettered;
            settled == programs.len() as u64 && counters.in_flight == 0
        })
        .await;
        let dead_letters = mq.peek(format!("{queue}.dlq")).messages().await.unwrap();
        mq.close().await.unwrap();
        let mut ids = Vec::from_iter(dead_letters.iter().map(|message| message.id().to_owned()));
        ids.sort();
        ids
    }

    /// The first column of each row.
    pub(super) async fn select(&self, sql: &str) -> Vec<String> {
        let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&self.direct).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    async fn act(&self, tx: &mut C::Tx, program: &Program, actions: &[Action]) -> Handled {
        for action in actions {
            Box::pin(self.act_once(tx, program, action)).await?;
        }
        Ok(())
    }

    async fn act_once(&self, tx: &mut C::Tx, program: &Program, action: &Action) -> Handled {
        let wrapper = program.wrapper;
        let wrap = |error: acemq::Error| wrapper.wrap(error);
        match action {
            Action::Run(sql) => C::run(tx, sql, wrapper).await,
            Action::Nested(sql) => C::run_nested(tx, sql, wrapper).await,
            Action::Catch(action, text, others) => {
                match self.act(tx, program, std::slice::from_ref(action)).await {
                    Err(error) if error.to_string().contains(text) => {
                        self.act(tx, program, others).await
                    }
                    result => result,
                }
            }
            Action::Once(actions) => {
                let is_first = self.seen.lock().unwrap().insert(program.id.clone());
                self.act(tx, program, if is_first { actions } else { &[] }).await
            }
            Action::Rival(lock) => {
                let mut rival = self.direct.begin().await?;
                let take = format!("SELECT pg_try_advisory_xact_lock({lock})");
                sqlx::raw_sql(AssertSqlSafe(take)).execute(&mut *rival).await?;
                tokio::spawn(async move { sqlx::raw_sql(RIVAL_HOLDS).execute(&mut *rival).await });
                Ok(())
            }
            Action::Add(id) => self.outbox.add(tx, &record(id)).await.map_err(wrap),
            Action::SetTimer(name) => {
                let record = record(name).after(SOON);
                self.outbox.set_timer(tx, name, &record).await.map(drop).map_err(wrap)
            }
            Action::CancelTimer(name) => {
                self.outbox.cancel_timer(tx, name).await.map(drop).map_err(wrap)
            }
            Action::ExhaustPool => {
                let (held, error) = self.pool.exhaust(wrapper).await;
                *self.held.lock().unwrap() = Some(held);
                Err(error)
            }
            Action::ExhaustOtherPool => {
                drop(self.pool.exhaust(wrapper).await);
                Err(self.other_pool.exhaust(wrapper).await.1)
            }
            Action::Fail(text) => Err(wrapper.wrap(std::io::Error::other(text.clone()))),
            Action::FailInSqlite => {
                let pool = sqlx::SqlitePool::connect("sqlite::memory:").await?;
                let failed = sqlx::raw_sql("SELECT * FROM missing").execute(&pool).await;
                Err(wrapper.wrap(failed.unwrap_err()))
            }
            Action::Reject => Err(acemq::fatal("on purpose").into()),
        }
    }
}

async fn handle<C: Client>(
    service: Arc<Service<C>>,
    message: Message<Program>,
    tx: &mut C::Tx,
) -> Handled {
    drop(service.held.lock().unwrap().take());
    let program = message.payload();
    let values = format!("'{}', {}, txid_current()", program.id, message.attempt());
    C::run(tx, &format!("INSERT INTO handled VALUES ({values})"), program.wrapper).await?;
    service.act(tx, program, &program.actions).await
}

pub(super) fn record(id: &str) -> OutboxRecord {
    let envelope = Envelope::new("order.placed").with_id(id);
    OutboxRecord::new("shop", id, "text/plain", "", &envelope).unwrap()
}
