//! The CLI on the same live rows, beside little and much history.

use std::process::{Command, Stdio};

use crate::{Pair, Result, Server, sagas::add_finished, server::READERS};

/// The number of timers, and of waiting sagas.
const LIVE: u32 = 150_000;

const NAMES: [&str; 4] = ["The idle console", "`doctor`", "`outbox status`", "`saga list`"];

pub(crate) async fn with_more_history() -> Result<Vec<Pair>> {
    let little = pages_beside(100_000).await?;
    let much = pages_beside(1_000_000).await?;
    let pair = |((name, baseline), measured)| Pair { name, baseline, measured, limit: 2.0 };
    Ok(NAMES.into_iter().zip(little).zip(much).map(pair).collect())
}

/// In the order of [`NAMES`].
async fn pages_beside(history: u32) -> Result<[f64; 4]> {
    let server = Server::start().await?;
    fill(&server, history).await?;
    Ok([
        server.pages_of(idle_console(&server)).await?,
        server.pages_of(run(&server, "doctor --no-management --timeout 10m")).await?,
        server.pages_of(run(&server, "outbox status")).await?,
        server.pages_of(run(&server, "saga list")).await?,
    ])
}

async fn fill(server: &Server, history: u32) -> Result {
    add_finished(server, history).await?;
    let record = "'', 'orders', repeat('.', 300), 'utf-8', 'text/plain', '{}'";
    let past = "now() - n * INTERVAL '1 s'";
    let future = "now() + INTERVAL '1 day' + n * INTERVAL '1 s'";
    let old = format!("generate_series({history}, 1, -1) AS n");
    let live = format!("generate_series(1, {LIVE}) AS n");
    let rows = format!(
        "INSERT INTO acemq_saga SELECT 'order/' || n, saga, steps, 'WAITING', state, 1, 0, NULL, \
           {future}, NULL, now(), clock_timestamp() FROM acemq_saga, {live} \
           WHERE instance = 'order/model'; \
         INSERT INTO acemq_outbox SELECT 'old-' || n, {record}, {past}, {past} FROM {old}; \
         INSERT INTO acemq_outbox SELECT n, {record}, {future}, NULL, 0, NULL, NULL, {future} \
           FROM {live}; \
         INSERT INTO acemq_idempotency SELECT n, 'CONFIRMED', NULL, {past}, {past} FROM {old}"
    );
    server.run(&rows).await?;
    server.run("VACUUM ANALYZE").await
}

fn acemq(server: &Server, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_acemq"));
    command.args(arguments.split(' ')).env_clear();
    command.env("ACEMQ_URL", testkit::amqp4_url()).env("ACEMQ_DATABASE_URL", server.url());
    command
}

async fn run(server: &Server, arguments: &str) -> Result {
    let output = acemq(server, arguments).output()?;
    if !output.status.success() {
        return Err(format!("acemq {arguments} failed: {output:?}").into());
    }
    Ok(())
}

/// One round of the console's samples and checks.
async fn idle_console(server: &Server) -> Result {
    let state = tempfile::tempdir()?;
    let mut command = acemq(server, "console --json --no-management --listen 0 --refresh 1h");
    let mut console = command.env("XDG_STATE_HOME", state.path()).stdout(Stdio::null()).spawn()?;
    let is_at_rest = format!(
        "SELECT bool_and(state = 'idle' AND state_change < now() - INTERVAL '5 s') IS TRUE \
         FROM {READERS}"
    );
    let rested = server.until(&is_at_rest).await;
    console.kill()?;
    console.wait()?;
    rested
}
