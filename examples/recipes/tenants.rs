// A database for each tenant. It also needs the crates `bytes` and `futures-util`.

use std::{collections::HashMap, time::Duration};

use acemq::{Client, Consumer, Event, Exchange, Message, OutboxRelay, Topology};
use acemq::{codec::RawBytes, consume::Router, maintenance::Maintenance, topology::HeaderMatch};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresTx};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use sqlx::postgres::PgPoolOptions;

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced(i32);

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

async fn charge(
    (mq, outbox): (Client, PostgresOutbox),
    order: Message<OrderPlaced>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    let id = order.payload().0;
    sqlx::query("INSERT INTO charges VALUES ($1)").bind(id).execute(&mut **tx).await?;
    let paid = mq.publisher("orders", "order.paid");
    Ok(outbox.add(tx, &paid.record(&id).caused_by(order.envelope()).await?).await?)
}

async fn forward(mq: Client, event: Message<Bytes>) -> anyhow::Result<()> {
    let tenant = event.header("tenant").and_then(|tenant| tenant.as_str());
    let tenant = tenant.ok_or_else(|| acemq::fatal("the event has no tenant"))?;
    mq.forward("", format!("billing.tenant.{tenant}"), &event).await?;
    Ok(())
}

async fn connect(url: &str) -> acemq::Result<(Client, Consumer)> {
    let mq = acemq::connect(url).required_header("tenant", || None::<String>).await?;
    let router = Router::with_codec(mq.clone(), RawBytes::any()).on(OrderPlaced::TYPE, forward);
    let unassigned = mq.subscribe("billing.unassigned", router).await?;
    let topology = Topology::new()
        .exchange(Exchange::topic("orders"))
        .exchange(Exchange::fanout("billing.unassigned"))
        .exchange(Exchange::headers("billing.tenants").alternate("billing.unassigned"))
        .bind("billing.unassigned", "billing.unassigned", "")
        .bind_exchange("billing.tenants", "orders", OrderPlaced::TYPE);
    mq.declare(&topology).await?;
    Ok((mq, unassigned))
}

struct Tenant {
    consumer: Consumer,
    relay: OutboxRelay,
    purges: Maintenance,
}

async fn serve(mq: &Client, name: &str, database_url: &str) -> anyhow::Result<Tenant> {
    // Lazy, so that a replica starts while a database is down.
    let pool = PgPoolOptions::new().max_connections(2).connect_lazy(database_url)?;
    let (inbox, outbox) = (PostgresIdempotency::new(pool.clone()), PostgresOutbox::new(pool));
    let queue = format!("billing.tenant.{name}");
    // `on_event` would bind the queue to every tenant's events.
    let router = Router::with_state((mq.clone(), outbox.clone())).on(OrderPlaced::TYPE, charge);
    let consumer = mq.subscribe(&queue, router).in_transaction(inbox.clone()).await?;
    let own = HeaderMatch::all().header("tenant", name);
    mq.declare(&Topology::new().bind_headers(queue, "billing.tenants", own)).await?;

    let relay = OutboxRelay::builder(mq, outbox.clone()).name(name).start();
    let week = Duration::from_secs(7 * 86_400);
    let purges = Maintenance::builder(mq).outbox(outbox, week).idempotency(inbox).start();
    Ok(Tenant { consumer, relay, purges })
}

async fn stop(tenant: Tenant) -> acemq::Result<()> {
    tenant.consumer.close().await?;
    tenant.relay.close().await?;
    tenant.purges.close().await
}

type Tenants = HashMap<String, Tenant>;

async fn sync(mq: &Client, tenants: &mut Tenants, urls: &HashMap<String, String>) {
    let removed: Vec<_> = tenants.extract_if(|name, _| !urls.contains_key(name)).collect();
    for (name, tenant) in removed {
        if let Err(error) = stop(tenant).await {
            eprintln!("cannot stop {name} gracefully: {error}");
        }
    }
    let new = urls.iter().filter(|(name, _)| !tenants.contains_key(*name));
    let starts: Vec<_> = new.map(|(name, url)| async move { (name, serve(mq, name, url).await) }).collect();
    // Hundreds of declarations at once would overload the broker.
    let mut starts = stream::iter(starts).buffer_unordered(8);
    while let Some((name, started)) = starts.next().await {
        match started {
            Ok(tenant) => drop(tenants.insert(name.clone(), tenant)),
            Err(error) => eprintln!("cannot serve {name}: {error:#}"),
        }
    }
}
