//! The conformance suite rejects faulty adapters.

use std::{error::Error as StdError, ops::Deref};

use acemq::BoxError;
use acemq_sql::driver::{Driver, Execute, Query, Row, conformance::Case};
use deadpool_postgres::Pool;
use testkit::PostgresDatabase;

use super::Client as _;

type Sound = <Pool as Driver>::Transaction;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    None,
    Autocommit,
    CommitsOnDrop,
    HidesSqlstate,
    IgnoresScriptErrors,
    MiscountsRows,
}

#[derive(Clone)]
struct Broken(Pool, Flaw);

struct Open(Option<Sound>, Flaw);

impl Driver for Broken {
    type Transaction = Open;

    async fn begin_transaction(&self) -> Result<Open, BoxError> {
        let mut sound = self.0.begin_transaction().await?;
        if self.1 == Flaw::Autocommit {
            sound.run_script("COMMIT").await?;
        }
        Ok(Open(Some(sound), self.1))
    }

    async fn release(mut open: Open) -> Result<(), BoxError> {
        Pool::release(open.0.take().unwrap()).await
    }

    fn pool_size(&self) -> usize {
        self.0.pool_size()
    }

    fn pool_id(&self) -> usize {
        self.0.pool_id()
    }
}

impl Execute for Open {
    async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
        match (self.0.as_mut().unwrap().run_script(sql).await, self.1) {
            (Err(_), Flaw::IgnoresScriptErrors) => Ok(()),
            (Err(_), Flaw::HidesSqlstate) => Err("a statement failed".into()),
            (result, _) => result,
        }
    }

    async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
        let rows = self.0.as_mut().unwrap().run_query(query).await?;
        Ok(if self.1 == Flaw::MiscountsRows { query.values.len() as u64 / 8 } else { rows })
    }

    async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
        self.0.as_mut().unwrap().fetch_rows(query).await
    }

    fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
        Sound::sqlstate(error)
    }
}

impl Deref for Open {
    type Target = ();

    fn deref(&self) -> &() {
        &()
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if let Some(sound) = self.0.take().filter(|_| self.1 == Flaw::CommitsOnDrop) {
            tokio::spawn(Pool::release(sound));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn conformance_rejects_each_flaw() {
    let database = PostgresDatabase::create().await;
    for (flaw, case, finding) in [
        (Flaw::Autocommit, Case::LockWait, "transaction block"),
        (Flaw::CommitsOnDrop, Case::Panic, "name = 'last': expected 1, found 0"),
        (Flaw::HidesSqlstate, Case::Deadlock, "dead letters: expected 0, found 1"),
        (Flaw::IgnoresScriptErrors, Case::SwallowedError, "name = 'first': expected 1, found 0"),
        (Flaw::MiscountsRows, Case::Statements, "a reused id"),
    ] {
        let run = async |flaw| {
            case.run(database.url(), async |url| Ok(Broken(Pool::connect(url).await?, flaw))).await
        };
        run(Flaw::None).await.unwrap();
        let error = run(flaw).await.unwrap_err().to_string();
        assert!(error.contains(finding), "{flaw:?}: {error}");
    }
}
