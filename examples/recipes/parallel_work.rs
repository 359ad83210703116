// A saga that sends a message for each page of a report, and waits for all of them.
//
// A saga runs one step at a time, so handlers do the parallel work. In any replica, they save a page in its own
// row and call `notify`, and the next step waits until all rows exist. If a page's message is dead-lettered,
// `give_up` cancels the saga, which would otherwise wait until its timeout.
//
// All pages enter the queue at once, and each one locks the saga's row. That suits up to a few hundred. For
// more, or to share a queue fairly, see `examples/bulk_import`.

use std::time::Duration;

use acemq::{
    Client, Consumer, Event, Message, Saga,
    consume::Router,
    saga::{DurableSaga, NotifyOutcome, StepContext},
};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresTx};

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
    let mut records = Vec::new();
    for (page, text) in (0..).zip(texts) {
        records.push(mq.record(&PageWanted { report: step.id().to_owned(), page, text }).await?);
    }
    outbox.add_all(tx, &records).await?;
    Ok(records.len().try_into()?)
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

fn report(mq: &Client, outbox: &PostgresOutbox, store: PostgresSagaStore) -> acemq::Result<Report> {
    Saga::durable("report", store)
        .with_state((mq.clone(), outbox.clone()))
        .transactional_step("fan out", fan_out)
        .transactional_compensation(discard)
        .wait_until("rendered", Duration::from_hours(1), rendered)
        .build()
}

async fn render(saga: Report, page: Message<PageWanted>, tx: &mut PostgresTx) -> anyhow::Result<()> {
    let PageWanted { report, page, text } = page.payload();
    anyhow::ensure!(!text.is_empty(), acemq::fatal("it is empty"));
    if saga.notify(tx, report, "rendered").await? != NotifyOutcome::TooLate {
        let insert = sqlx::query("INSERT INTO pages VALUES ($1, $2)");
        insert.bind(report).bind(page).execute(&mut **tx).await?;
    }
    Ok(())
}

async fn give_up(saga: Report, page: Message<PageWanted>, tx: &mut PostgresTx) -> anyhow::Result<()> {
    let PageWanted { report, page, .. } = page.payload();
    let _ = saga.cancel(tx, report, &format!("page {page} has failed")).await?;
    Ok(())
}

async fn subscribe(mq: &Client, saga: &Report, inbox: PostgresIdempotency) -> acemq::Result<Consumer> {
    let router = || Router::with_state(saga.clone());
    mq.subscribe("pages", router().on_event(render))
        .on_dead_letter(router().on_event(give_up))
        .concurrency(4)
        .in_transaction(inbox)
        .await
}
