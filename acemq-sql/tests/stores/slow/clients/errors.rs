//! Which errors use an attempt, wherever they arise and however a handler passes them on.

use std::any::type_name;

use acemq::consume::Transactional as _;
use acemq_sql::PostgresIdempotency;
use sqlx::postgres::PgPoolOptions;
use testkit::PostgresDatabase;

use super::{
    Client, Wrapper,
    program::{Action, Program, Service},
};

/// Every insert into `failing` or the outbox runs the statement in the setting `test.failure`.
const TABLES: &str = "CREATE TABLE failing (); \
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
    EXECUTE current_setting('test.failure'); RETURN NULL; END $$; \
    CREATE TRIGGER fail BEFORE INSERT ON failing EXECUTE FUNCTION fail(); \
    CREATE TRIGGER fail BEFORE INSERT ON acemq_outbox EXECUTE FUNCTION fail()";

const TRIGGER: &str = "INSERT INTO failing DEFAULT VALUES";
const KILL: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
const GERMAN: &str = "Verklemmung (Deadlock) entdeckt";

/// The SQLSTATE, the server's message, and the attempt that then succeeds.
const REFUSALS: [(&str, &str, u32); 12] = [
    ("40P01", "deadlock detected", 1),
    ("40P01", GERMAN, 1),
    ("40001", "could not serialize access due to concurrent update", 1),
    ("55P03", "canceling statement due to lock timeout", 1),
    ("55P03", "could not obtain lock on row in relation \"stock\"", 1),
    ("53100", "could not extend file \"base/5/16\": No space left on device", 1),
    ("53200", "out of memory", 1),
    ("25006", "cannot execute INSERT in a read-only transaction", 1),
    ("23505", "duplicate key value violates unique constraint \"connection closed\"", 2),
    ("57014", "canceling statement due to statement timeout", 2),
    ("P0001", "could not obtain lock: the cart is closed", 2),
    ("P0001", "out of memory cards", 2),
];

/// A name, what the handler does in its first run, and the attempt that then succeeds.
type Case = (String, Vec<Action>, u32);

fn cases() -> Vec<Case> {
    let run = |sql: &str| Action::Run(sql.to_owned());
    let fails_with = |sql: &str| run(&format!("SET LOCAL test.failure = $sql${sql}$sql$"));
    let mut cases = vec![
        ("pool timeout".to_owned(), vec![Action::ExhaustPool], 1),
        ("timeout of another pool".to_owned(), vec![Action::ExhaustOtherPool], 2),
        ("error of SQLite".to_owned(), vec![Action::FailInSqlite], 2),
    ];
    for text in ["connection closed", "deadlock detected", "DatabaseError(ClosedConnection, \"\")"]
    {
        cases.push((format!("other library: {text}"), vec![Action::Fail(text.to_owned())], 2));
    }
    for (site, action) in [
        ("statement", run(TRIGGER)),
        ("helper", Action::Nested(TRIGGER.to_owned())),
        ("outbox", Action::Add("r-1".to_owned())),
    ] {
        for (code, message, attempt) in REFUSALS {
            let raise = format!("DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{code}'; END $$");
            let actions = vec![fails_with(&raise), action.clone()];
            cases.push((format!("{site}: {message}"), actions, attempt));
        }
        cases.push((format!("{site}: killed"), vec![fails_with(KILL), action.clone()], 1));
        let cut = Action::Catch(Box::new(run(KILL)), String::new(), vec![action]);
        cases.push((format!("{site}: cut"), vec![cut], 1));
    }
    cases
}

/// The limit that the manual states: these wrappers leave only the message of Diesel's error.
fn is_unreadable<C>(name: &str, wrapper: Wrapper) -> bool {
    type_name::<C>().contains("diesel")
        && name.ends_with(GERMAN)
        && !name.starts_with("outbox")
        && matches!(wrapper, Wrapper::Anyhow | Wrapper::Transparent)
}

pub(super) async fn check<C: Client>() {
    let database = PostgresDatabase::create().await;
    let service = Service::<C>::new(database.url(), database.url(), TABLES).await;
    let mut programs = Vec::new();
    let mut expected = Vec::new();
    for (name, actions, attempt) in cases() {
        for wrapper in Wrapper::ALL {
            let id = format!("{name}, {wrapper:?}");
            let attempt = if is_unreadable::<C>(&name, wrapper) { 2 } else { attempt };
            expected.push(format!("{id}: attempt {attempt}"));
            programs.push(Program { id, actions: vec![Action::Once(actions.clone())], wrapper });
        }
    }
    assert_eq!(service.handle(&programs, false).await, [""; 0]);
    let found = service.select("SELECT id || ': attempt ' || attempt FROM handled").await;
    let wrong = Vec::from_iter(found.iter().filter(|row| !expected.contains(row)));
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(found.len(), expected.len());
}

/// The handler's own transaction fills that pool, so waiting for others cannot help.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pool_timeout_in_pool_of_one_is_no_contention() {
    let database = PostgresDatabase::create().await;
    let pool = PgPoolOptions::new().max_connections(1).connect(database.url()).await.unwrap();
    let _handler = pool.begin().await.unwrap();
    assert!(!PostgresIdempotency::new(pool).is_contention(&sqlx::Error::PoolTimedOut));
}
