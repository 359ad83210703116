//! The guide's startup while the broker is unavailable.

use std::time::Duration;

use acemq::{
    Client, Event, Message, Recurring, Saga, consume::Router, outbox::OutboxStore as _,
    saga::SagaStatus,
};
use testkit::eventually;
use tokio::net::TcpListener;

use crate::support::sqlite::Database;

const SOON: Duration = Duration::from_secs(60);

#[derive(serde::Serialize, serde::Deserialize)]
struct ReportDue;

impl Event for ReportDue {
    const EXCHANGE: &str = "shop";
    const TYPE: &str = "report.due";
}

async fn start_consumers(mq: Client) -> acemq::Result<acemq::Consumer> {
    let router = Router::new().on_event(async |_: Message<ReportDue>| anyhow::Ok(()));
    mq.subscribe("reports", router).await
}

// promise: HE-13
#[tokio::test]
async fn schedules_and_sagas_run_while_consumers_wait_for_broker() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let saga = Saga::durable("checkout", database.sagas().await);
    let saga = saga.external_action("charge", async |cents: u32, _| anyhow::Ok(cents)).pivot();
    let saga = saga.build().unwrap();
    assert_eq!(saga.start("o-1", &100).await.unwrap(), acemq::saga::SagaBegun::New);
    // It never answers.
    let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("amqp://{}", broker.local_addr().unwrap());
    let mq = acemq::connect(url).wait_for_broker(Duration::from_hours(1)).await.unwrap();

    let start_jobs = {
        let mq = mq.clone();
        let outbox = outbox.clone();
        let worker = saga.worker().owned_by(&mq);
        async move {
            let reports = Recurring::every("report", Duration::from_secs(1));
            anyhow::Ok((reports.start(&mq, outbox, |_| ReportDue).await?, worker.start()))
        }
    };
    let service = mq.run_until_signal().starting(start_consumers(mq.clone())).starting(start_jobs);
    let work = eventually("two reports are due and the saga has run", SOON, async || {
        let instance = saga.instances().find("o-1").await.unwrap().unwrap();
        instance.status == SagaStatus::Completed && outbox.pending_count().await.unwrap() >= 2
    });
    tokio::select! {
        ended = service => panic!("the service ended: {ended:?}"),
        () = work => {}
    }
    mq.close().await.unwrap();
}
