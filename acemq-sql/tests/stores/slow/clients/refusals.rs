//! A refusal of the outbox: with `transactions_set_role`, and by default.

use acemq::{BoxError, consume::Transactional as _};
use acemq_sql::{PostgresOutbox, driver};
use sea_orm::{ConnectionTrait as _, DatabaseConnection, TransactionTrait as _};
use sqlx::PgPool;
use testkit::{OwnPostgres, PostgresDatabase, eventually, logs};

use super::{
    Client, Wrapper,
    program::{Action, Program, SOON, Service, record},
};

/// The owner of a database may set this role, which has no privilege on its tables.
const TENANT: &str = "SET LOCAL ROLE pg_database_owner";
const REVOKE: &str = "REVOKE INSERT ON acemq_outbox FROM CURRENT_USER";

/// A program for each wrapper, which runs `first` and then adds a record.
fn programs(name: &str, first: &str) -> [Program; 5] {
    Wrapper::ALL.map(|wrapper| {
        let id = format!("{name}, {wrapper:?}");
        let actions = vec![Action::Run(first.to_owned()), Action::Add(id.clone())];
        Program { id, actions, wrapper }
    })
}

pub(super) async fn check<C: Client>() {
    let database = PostgresDatabase::create().await;
    let service = Service::<C>::new(database.url(), database.url(), "").await.with_roles();
    for shares in [false, true] {
        let refused = programs(&format!("refused {shares}"), TENANT);
        let mixed = [programs(&format!("healthy {shares}"), "SELECT 1"), refused.clone()].concat();
        let mut expected = refused.map(|program| program.id);
        expected.sort();
        assert_eq!(service.handle(&mixed, shares).await, expected);
    }

    let database = PostgresDatabase::create().await;
    let service = Service::<C>::new(database.url(), database.url(), "").await;
    let (log, _guard) = logs::of_this_thread();
    service.select(REVOKE).await;
    let healthy = programs("in outage", "SELECT 1");
    let (dead_letters, ()) = tokio::join!(service.handle(&healthy, false), async {
        eventually("handlers are rerun", SOON, async || {
            log.lines_with(&["was rolled back", "permission denied"]).len() > 2 * healthy.len()
        })
        .await;
        service.select("GRANT INSERT ON acemq_outbox TO CURRENT_USER").await;
    });
    assert_eq!(dead_letters, [""; 0]);
    assert_eq!(service.select("SELECT id FROM handled WHERE attempt > 1").await, [""; 0]);
}

/// Adds a record inside SeaORM's `transaction` helper. Returns whether its refusal is waited out.
async fn waits_in_helper(
    client: &DatabaseConnection,
    (own, outbox): &(PgPool, PostgresOutbox),
    first: &'static str,
) -> bool {
    let outbox = outbox.clone();
    let added = client.transaction(|mut tx| {
        Box::pin(async move {
            tx.execute_unprepared(first).await?;
            anyhow::Ok(outbox.add(&mut tx, &record("r-1")).await?)
        })
    });
    let error = BoxError::from(anyhow::Error::from(added.await.unwrap_err()));
    client.inbox(own.clone()).is_contention(&*error)
}

async fn own_pool_and_outbox(url: &str) -> (PgPool, PostgresOutbox) {
    let own = driver::connect(url).await.unwrap();
    let outbox = PostgresOutbox::new(own.clone());
    outbox.create_table_if_absent().await.unwrap();
    (own, outbox)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refusal_in_sea_orm_helper_waits_unless_transactions_set_role() {
    let database = PostgresDatabase::create().await;
    let store = own_pool_and_outbox(database.url()).await;
    let client = sea_orm::Database::connect(database.url()).await.unwrap();
    let with_roles = (store.0.clone(), store.1.clone().transactions_set_role());
    assert!(!waits_in_helper(&client, &with_roles, TENANT).await);
    sqlx::raw_sql(REVOKE).execute(&store.0).await.unwrap();
    assert!(waits_in_helper(&client, &store, "SELECT 1").await);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refusal_of_client_with_another_user_waits() {
    let server = OwnPostgres::start().await;
    let store = own_pool_and_outbox(&server.url()).await;
    sqlx::raw_sql("CREATE USER shop").execute(&store.0).await.unwrap();
    let url = server.url().replace("acemq_test@", "shop@");
    let client = sea_orm::Database::connect(url).await.unwrap();
    assert!(waits_in_helper(&client, &store, "SELECT 1").await);
}
