// A saga that sends a message for each page of a report, and waits for all of them.
//
// A saga runs one step at a time, so handlers do the parallel work. In any replica, they save a page in its own
// row and call `notify`, and the next step waits until all rows exist. The rendered pages never pass through
// the saga, which keeps its journal small.
//
// If a page cannot be rendered, its handler calls `cancel`, which takes effect at once. Failing from the check
// would be slower, because each `notify` restarts the check.

use std::time::Duration;

use acemq::{
    Client, Event, Message, Saga,
    saga::{DurableSaga, NotifyOutcome, StepContext},
};
use acemq_sql::{PostgresOutbox, PostgresSagaStore, PostgresTx};

#[derive(serde::Serialize, serde::Deserialize)]
struct PageWanted {
    report: String,
    page: i32,
    text: String,
}

impl Event for PageWanted {
    const EXCHANGE: &str = "reports";
    const TYPE: &str = "page.wanted";
}

type Report = DurableSaga<Vec<String>, (), PostgresSagaStore>;
type Step = StepContext<(Client, PostgresOutbox)>;

async fn fan_out(texts: Vec<String>, step: Step, tx: &mut PostgresTx) -> anyhow::Result<i32> {
    let (mq, outbox) = step.state();
    let pages = i32::try_from(texts.len())?;
    for (page, text) in (0..pages).zip(texts) {
        let wanted = PageWanted { report: step.id().to_owned(), page, text };
        outbox.add(tx, &mq.record(&wanted).await?).await?;
    }
    Ok(pages)
}

async fn discard(_pages: i32, step: Step, tx: &mut PostgresTx) -> anyhow::Result<()> {
    sqlx::query("DELETE FROM pages WHERE report = $1").bind(step.id()).execute(&mut **tx).await?;
    Ok(())
}

async fn rendered(pages: i32, step: Step, tx: &mut PostgresTx) -> anyhow::Result<Option<()>> {
    let count = sqlx::query_scalar("SELECT count(*) FROM pages WHERE report = $1");
    let count: i64 = count.bind(step.id()).fetch_one(&mut **tx).await?;
    Ok((count == i64::from(pages)).then_some(()))
}

async fn render(
    saga: Report,
    wanted: Message<PageWanted>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    let PageWanted { report, page, text } = wanted.payload();
    if text.is_empty() {
        let _ = saga.cancel(tx, report, &format!("page {page} is empty")).await?;
        return Ok(());
    }
    sqlx::query("INSERT INTO pages VALUES ($1, $2)")
        .bind(report)
        .bind(page)
        .execute(&mut **tx)
        .await?;
    if saga.notify(tx, report, "rendered").await? == NotifyOutcome::TooLate {
        let delete = sqlx::query("DELETE FROM pages WHERE report = $1 AND page = $2");
        delete.bind(report).bind(page).execute(&mut **tx).await?;
    }
    Ok(())
}

fn report(mq: &Client, outbox: &PostgresOutbox, store: PostgresSagaStore) -> acemq::Result<Report> {
    Saga::durable("report", store)
        .with_state((mq.clone(), outbox.clone()))
        .transactional_step("fan out", fan_out)
        .transactional_compensation(discard)
        .wait_until("rendered", Duration::from_hours(1), rendered)
        .build()
}
