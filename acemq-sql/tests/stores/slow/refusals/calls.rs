//! Each call in a transaction, without each privilege that it needs.

use std::time::Duration;

use acemq::{
    ErrorKind, Result,
    consume::Transactional as _,
    saga::{
        SagaStatus,
        store::{JoinsTransaction as _, NewSaga, SagaNext, SagaStore as _, SagaWrite, StoredSaga},
    },
};
use acemq_sql::{SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore};
use sqlx::{AssertSqlSafe, Executor, MySqlPool, PgPool, Pool, Transaction, pool::PoolOptions};
use testkit::{OwnMySql, OwnPostgres};

use super::execute;
use crate::support::record;

const SOON: Duration = Duration::from_secs(20);
/// The user has privileges only through this role.
const SERVICE: &str = "SET ROLE service";
const TENANT: &str = "SET ROLE NONE";

#[derive(Clone, Copy, Debug)]
enum Call {
    Add,
    AddAll,
    AddDelayed,
    CancelTimer,
    SetTimer,
    BeginSaga,
    LockSaga,
    ChangeSaga,
}

const NEEDS: [(Call, &str); 9] = [
    (Call::Add, "INSERT ON acemq_outbox"),
    (Call::AddAll, "INSERT ON acemq_outbox"),
    (Call::AddDelayed, "INSERT ON acemq_outbox"),
    (Call::CancelTimer, "DELETE ON acemq_outbox"),
    (Call::SetTimer, "SELECT ON acemq_outbox"),
    (Call::BeginSaga, "INSERT ON acemq_saga"),
    (Call::BeginSaga, "SELECT ON acemq_saga"),
    (Call::LockSaga, "SELECT ON acemq_saga"),
    (Call::ChangeSaga, "UPDATE ON acemq_saga"),
];

struct Shop<DB: SqlDatabase> {
    pool: Pool<DB>,
    outbox: SqlOutbox<DB>,
    sagas: SqlSagaStore<DB>,
    stored: StoredSaga,
}

impl<DB: SqlDatabase> Shop<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    async fn open(url: &str) -> Self {
        let options = PoolOptions::<DB>::new().max_connections(4);
        let options = options.after_connect(|connection, _| {
            Box::pin(async move { connection.execute(SERVICE).await.map(drop) })
        });
        let pool = options.connect(url).await.unwrap();
        let sagas = SqlSagaStore::new(pool.clone());
        sagas.insert(&NewSaga::new("stored", "order", "x", "{}"), SOON).await.unwrap();
        let stored = sagas.find("stored").await.unwrap().unwrap();
        let outbox = SqlOutbox::new(pool.clone());
        let mut tx = pool.begin().await.unwrap();
        outbox.set_timer(&mut tx, "waiting", &record("timer").after(SOON)).await.unwrap();
        tx.commit().await.unwrap();
        let shop = Self { pool, outbox, sagas, stored };
        for (call, _) in NEEDS {
            shop.call_after(SERVICE, call).await.unwrap();
        }
        shop
    }

    fn with_roles(mut self) -> Self {
        self.outbox = self.outbox.transactions_set_role();
        self.sagas = self.sagas.transactions_set_role();
        self
    }

    async fn call(&self, tx: &mut Transaction<'static, DB>, call: Call) -> Result<()> {
        let Self { outbox, sagas, stored, .. } = self;
        let delayed = record("delayed").after(SOON);
        match call {
            Call::Add => outbox.add(tx, &record("a")).await,
            Call::AddAll => outbox.add_all(tx, &[record("a"), record("b")]).await,
            Call::AddDelayed => outbox.add(tx, &delayed).await,
            Call::CancelTimer => outbox.cancel_timer(tx, "waiting").await.map(drop),
            Call::SetTimer => outbox.set_timer(tx, "idle", &delayed).await.map(drop),
            Call::BeginSaga => {
                sagas.insert_in(tx, &NewSaga::new("new", "order", "x", "{}")).await.map(drop)
            }
            Call::LockSaga => sagas.lock_in(tx, "stored").await.map(drop),
            Call::ChangeSaga => {
                let write = SagaWrite::new(SagaStatus::Completed, "{}", SagaNext::Never);
                sagas.change_in(tx, stored, &write).await
            }
        }
    }

    /// Makes the call in a transaction that begins with `first`, and rolls back.
    async fn call_after(&self, first: &str, call: Call) -> Result<()> {
        let mut tx = self.pool.begin().await.unwrap();
        tx.execute(AssertSqlSafe(first)).await.unwrap();
        let result = self.call(&mut tx, call).await;
        // On MySQL, a role outlasts the transaction. PostgreSQL has aborted, and resets it itself.
        let _ = tx.execute(SERVICE).await;
        tx.rollback().await.unwrap();
        result
    }

    /// The kind of the call's error, and whether a handler that returns it is deferred.
    async fn refusal(&self, first: &str, call: Call) -> (ErrorKind, bool) {
        let error = self.call_after(first, call).await.unwrap_err();
        (error.kind(), SqlIdempotency::new(self.pool.clone()).is_contention(&error))
    }
}

async fn refusals_wait_unless_transactions_set_role<DB: SqlDatabase>(admin: &Pool<DB>, url: &str)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    SqlOutbox::new(admin.clone()).create_table_if_absent().await.unwrap();
    SqlSagaStore::new(admin.clone()).create_table_if_absent().await.unwrap();
    execute(admin, "CREATE ROLE service; GRANT service TO shop").await;
    for table in ["acemq_outbox", "acemq_saga"] {
        let grant = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {table} TO service");
        execute(admin, &grant).await;
    }
    let shops = [(Shop::<DB>::open(url).await, true), (Shop::open(url).await.with_roles(), false)];
    for (shop, waits) in shops {
        for (call, privilege) in NEEDS {
            let expected = (ErrorKind::Refused, waits);
            assert_eq!(shop.refusal(TENANT, call).await, expected, "{call:?} as a tenant");
            execute(admin, &format!("REVOKE {privilege} FROM service")).await;
            assert_eq!(shop.refusal(SERVICE, call).await, expected, "{call:?} without {privilege}");
            execute(admin, &format!("GRANT {privilege} TO service")).await;
        }

        for table in ["acemq_outbox", "acemq_saga"] {
            execute(admin, &format!("ALTER TABLE {table} RENAME TO {table}_away")).await;
        }
        for (call, _) in NEEDS {
            assert_eq!(shop.refusal(SERVICE, call).await, (ErrorKind::NotFound, true), "{call:?}");
        }
        for table in ["acemq_outbox", "acemq_saga"] {
            execute(admin, &format!("ALTER TABLE {table}_away RENAME TO {table}")).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refusals_wait_unless_transactions_set_role_on_postgres() {
    let server = OwnPostgres::start().await;
    let admin = PgPool::connect(&server.url()).await.unwrap();
    execute(&admin, "CREATE USER shop NOINHERIT").await;
    let url = server.url().replace("acemq_test@", "shop@");
    refusals_wait_unless_transactions_set_role(&admin, &url).await;

    let mut shop = Shop::<sqlx::Postgres>::open(&url).await.with_roles();
    shop.outbox = shop.outbox.notify(true);
    shop.call_after(SERVICE, Call::Add).await.unwrap();
    let policy = "ALTER TABLE acemq_outbox ENABLE ROW LEVEL SECURITY; \
        CREATE POLICY paying ON acemq_outbox USING (current_setting('shop.plan') = 'paid')";
    execute(&admin, policy).await;
    shop.call_after("SET LOCAL shop.plan = 'paid'", Call::Add).await.unwrap();
    let by_policy = shop.refusal("SET LOCAL shop.plan = 'free'", Call::Add).await;
    assert_eq!(by_policy, (ErrorKind::Refused, false));
    // A search_path that hides the table looks like a renamed table.
    for (call, _) in NEEDS {
        let hidden = shop.refusal("SET LOCAL search_path = tenant", call).await;
        assert_eq!(hidden, (ErrorKind::NotFound, true), "{call:?}");
    }
}

async fn on_mysql(server: OwnMySql) {
    let root = MySqlPool::connect(&server.root_url()).await.unwrap();
    // It needs some privilege to connect to the database.
    execute(&root, "CREATE USER shop; GRANT CREATE TEMPORARY TABLES ON * TO shop").await;
    refusals_wait_unless_transactions_set_role(&root, &server.root_url().replace("root@", "shop@"))
        .await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn refusals_wait_unless_transactions_set_role_on_mariadb() {
    on_mysql(OwnMySql::start_mariadb()).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn refusals_wait_unless_transactions_set_role_on_mysql() {
    on_mysql(OwnMySql::start()).await;
}
