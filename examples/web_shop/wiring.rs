//! Connects the shop to acemq: queues, consumers, background tasks, probes and shutdown.

use std::time::Duration;

use acemq::{
    Actuator, Maintenance, OutboxRelay, Prometheus, Queue, Recurring, RetryPolicy, consume::Router,
};
use acemq_sql::{SqlIdempotency, SqlOutbox};
use anyhow::Result;
use sqlx::Pool;
use tokio::net::TcpListener;

use super::{
    Db, http,
    shop::{self, Shop},
};
use crate::{events::ReportDue, settings::Settings};

const MINUTE: Duration = Duration::from_secs(60);
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Serves until SIGTERM or Ctrl-C. Requests finish first, then the relay, then the handlers.
pub(crate) async fn run(pool: Pool<Db>, settings: Settings) -> Result<()> {
    let prometheus = Prometheus::install()?;
    // Requests need only the database, so the shop opens even if the broker is down.
    let mq = acemq::connect(&settings.broker).wait_for_broker(60 * MINUTE).await?;
    let running = mq.run_until_signal();
    let outbox = SqlOutbox::new(pool.clone());
    let shop = Shop { mq: mq.clone(), pool: pool.clone(), outbox, pay_within: settings.pay_within };
    mq.health_check("orders", move || {
        let connection = pool.acquire();
        async { connection.await.map(drop) }
    });

    let listener = TcpListener::bind(&settings.listen).await?;
    println!("listening on http://{}", listener.local_addr()?);
    let mut routes = http::orders(shop.clone());
    let _actuator = if let Some(address) = settings.probes {
        let actuator = Actuator::builder(&mq).metrics(prometheus).ready_without_broker();
        let actuator = actuator.serve_at(address).await?;
        println!("probes on http://{}", actuator.address());
        Some(actuator)
    } else {
        routes = routes.merge(http::probes(mq));
        None
    };

    running
        .serving(|stop| axum::serve(listener, routes).with_graceful_shutdown(stop))
        .starting(start(shop, settings.report_every))
        .await?;
    Ok(())
}

/// Starts the background components, and returns their handles.
async fn start(shop: Shop, report_every: Duration) -> acemq::Result<impl Send> {
    let Shop { mq, pool, outbox, .. } = &shop;
    let inbox = SqlIdempotency::new(pool.clone());
    let reports = Recurring::every("report", report_every);
    let reports = reports.start(mq, outbox.clone(), |at| ReportDue { at }).await?;
    let purges = Maintenance::builder(mq).outbox(outbox.clone(), WEEK).idempotency(inbox.clone());
    let purges = purges.start();

    // Packing and mail each have a queue, so both get every `OrderPlaced`.
    let router = || Router::with_state(shop.clone());
    let packing = router().on_event(shop::pack);
    let mail = router().on_event(shop::mail_confirmation).on_event(shop::mail_cancellation);
    let orders = router()
        .on_event(shop::paid)
        .on_event(shop::packed)
        .on_event(shop::cancel)
        .on_event(shop::report);
    let queues = [("shop.packing", packing), ("shop.mail", mail), ("shop.orders", orders)];

    // Bind every queue before anything is published, or one could miss an event.
    for (queue, router) in &queues {
        mq.declare(&router.topology(Queue::new(*queue).quorum_dead_letters())).await?;
    }
    let mut consumers = Vec::new();
    for (queue, router) in queues {
        let consumer = mq
            .consumer(queue)
            .concurrency(4)
            .retry(RetryPolicy::exponential(5, Duration::from_secs(1), MINUTE))
            .handler_timeout(MINUTE)
            .route_in_transaction(inbox.clone(), router);
        consumers.push(consumer.await?);
    }
    // The lease is how long a killed replica delays the records that it had claimed.
    let relay = OutboxRelay::builder(mq, outbox.clone()).lease(Duration::from_secs(10)).start();
    Ok((reports, purges, consumers, relay))
}
