//! A differential test: random handlers leave the same rows and dead letters, shared or not.

use std::{ops::Range, sync::Arc};

use fastrand::Rng;
use testkit::{PgBouncer, PostgresDatabase, eventually};

use super::{
    Client, Wrapper,
    program::{Action, Program, SOON, Service},
};

const BATCH: usize = 6;

/// Each trigger needs the lock that its row names, and catches any error.
const TABLES: &str = "CREATE TABLE effects (id TEXT); \
    CREATE TABLE entries (id TEXT, lock INT); \
    CREATE TABLE late_entries (id TEXT, lock INT); \
    CREATE FUNCTION total() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
    PERFORM pg_advisory_xact_lock(NEW.lock); \
    INSERT INTO effects VALUES (NEW.id || ' counted'); RETURN NULL; \
    EXCEPTION WHEN OTHERS THEN RETURN NULL; END $$; \
    CREATE TRIGGER total AFTER INSERT ON entries FOR EACH ROW EXECUTE FUNCTION total(); \
    CREATE CONSTRAINT TRIGGER total AFTER INSERT ON late_entries \
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION total()";

const ROWS: &str = "SELECT id FROM effects \
    UNION ALL SELECT id || ' in attempt ' || attempt FROM handled \
    UNION ALL SELECT 'record ' || routing_key FROM acemq_outbox \
    UNION ALL SELECT 'key ' || split_part(message_id, '/', 2) FROM acemq_idempotency ORDER BY 1";
const CLEAR: &str = "DELETE FROM effects; DELETE FROM handled; DELETE FROM acemq_outbox; \
    DELETE FROM acemq_idempotency";
const SHARED: &str = "SELECT xid::text FROM handled GROUP BY xid HAVING count(*) > 1";

pub(super) async fn compare<C: Client>(seeds: Range<u64>, is_pooled: bool) {
    let database = PostgresDatabase::create().await;
    let mut url = database.url().to_owned();
    let mut _pooler = None;
    if is_pooled {
        let settings =
            ["pool_mode = transaction", "ignore_startup_parameters = extra_float_digits"];
        let pooler = PgBouncer::in_front_of(&url, &settings).await;
        url = pooler.url();
        _pooler = Some(pooler);
    }
    let service = Service::<C>::new(database.url(), &url, TABLES).await;
    for batch in known_faults().into_iter().chain(seeds.map(generate)) {
        assert_same_results(&service, batch).await;
    }
    // On a busy machine, a batch can take too long to commit.
    eventually("a transaction is shared", SOON, async || {
        let nested = vec![Action::Nested(insert("b"))];
        assert_same_results(&service, vec![undo_to_savepoint("a"), nested]).await;
        !service.select(SHARED).await.is_empty()
    })
    .await;
}

async fn assert_same_results<C: Client>(service: &Arc<Service<C>>, batch: Vec<Vec<Action>>) {
    let wrapper = Wrapper::default();
    let program = |(place, actions)| Program { id: format!("m{place}"), actions, wrapper };
    let programs = Vec::from_iter(batch.into_iter().enumerate().map(program));
    let alone = results(service, &programs, false).await;
    let together = results(service, &programs, true).await;
    assert_eq!(together, alone, "{programs:#?}");
}

/// The rows and the dead letters.
async fn results<C: Client>(
    service: &Arc<Service<C>>,
    programs: &[Program],
    shares: bool,
) -> (Vec<String>, Vec<String>) {
    service.select(CLEAR).await;
    let dead_letters = service.handle(programs, shares).await;
    (service.select(ROWS).await, dead_letters)
}

/// Batches that the seeds are not sure to produce.
fn known_faults() -> Vec<Vec<Vec<Action>>> {
    let plain = |id| vec![write(id)];
    let reaches_earlier_savepoint =
        catch(run("SAVEPOINT mine; SELECT 1 / 0"), "", vec![run("ROLLBACK TO mine")]);
    vec![
        vec![plain("a"), wait_in_trigger("entries", "b", 1), plain("c")],
        vec![plain("a"), plain("b"), wait_in_trigger("late_entries", "c", 2)],
        vec![plain("a"), wait_and_catch("b", 3), plain("c")],
        vec![plain("a"), vec![run("ROLLBACK"), write("b")], plain("c"), vec![Action::Reject]],
        vec![plain("a"), vec![catch(run("COMMIT"), "", vec![]), write("b")], plain("c")],
        vec![plain("a"), vec![swallow()], vec![Action::Nested(insert("c"))], plain("d")],
        vec![undo_to_savepoint("a"), plain("b"), vec![swallow()], vec![reaches_earlier_savepoint]],
        vec![undo_to_savepoint("a"), plain("b"), vec![run("ROLLBACK TO mine")]],
    ]
}

fn generate(seed: u64) -> Vec<Vec<Action>> {
    let mut rng = Rng::with_seed(seed);
    let program = |place| {
        let mut actions = Vec::new();
        for step in 0..rng.usize(1..=3) {
            actions.extend(statement(&mut rng, &format!("{place}.{step}")));
        }
        actions.extend(ending(&mut rng, &format!("{place}.last")));
        actions
    };
    (0..BATCH).map(program).collect()
}

fn statement(rng: &mut Rng, id: &str) -> Vec<Action> {
    let lock = rng.i32(10..);
    let timer = format!("timer {id}");
    match rng.u8(..60) {
        0 => wait_in_trigger("entries", id, lock),
        1 => wait_in_trigger("late_entries", id, lock),
        2 => wait_and_catch(id, lock),
        3 => vec![swallow()],
        4..12 => vec![Action::Nested(insert(id))],
        12..20 => {
            let failing = Action::Nested(format!("{}; SELECT 1 / 0", insert(id)));
            vec![catch(failing, "division by zero", vec![write(&format!("{id} caught"))])]
        }
        20..28 => undo_to_savepoint(id),
        28..34 => vec![Action::Add(id.to_owned())],
        34..38 => vec![Action::SetTimer(timer.clone()), Action::SetTimer(timer)],
        38..42 => vec![Action::SetTimer(timer.clone()), Action::CancelTimer(timer)],
        _ => vec![write(id)],
    }
}

/// Nothing may fail after a handler's own `ROLLBACK`: the writes in between would be effects
/// outside the transaction, which repeat.
fn ending(rng: &mut Rng, id: &str) -> Vec<Action> {
    match rng.u8(..60) {
        0 => vec![run("ROLLBACK"), write(id)],
        1 => vec![run("ROLLBACK"), Action::Fail("gave up".to_owned())],
        2 => vec![run("COMMIT")],
        3 => vec![catch(run("COMMIT"), "", vec![]), write(id)],
        4 => vec![run("ROLLBACK TO mine")],
        5 => vec![Action::Reject],
        _ => vec![],
    }
}

fn wait_in_trigger(table: &str, id: &str, lock: i32) -> Vec<Action> {
    vec![Action::Rival(lock), run(&format!("INSERT INTO {table} VALUES ('{id}', {lock})"))]
}

fn wait_and_catch(id: &str, lock: i32) -> Vec<Action> {
    let wait = Action::Nested(format!("SELECT pg_advisory_xact_lock({lock}); {}", insert(id)));
    vec![Action::Rival(lock), catch(wait, "lock timeout", vec![write("gave up")])]
}

/// Leaves the savepoint in place.
fn undo_to_savepoint(id: &str) -> Vec<Action> {
    vec![run("SAVEPOINT mine"), write(id), run("ROLLBACK TO mine")]
}

fn swallow() -> Action {
    catch(run("SELECT * FROM missing"), "", vec![])
}

fn catch(action: Action, text: &str, others: Vec<Action>) -> Action {
    Action::Catch(Box::new(action), text.to_owned(), others)
}

fn write(id: &str) -> Action {
    Action::Run(insert(id))
}

fn insert(id: &str) -> String {
    format!("INSERT INTO effects VALUES ('{id}')")
}

fn run(sql: &str) -> Action {
    Action::Run(sql.to_owned())
}
