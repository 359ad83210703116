//! An outbox on ruststream-sqlx.
//!
//! That crate's own outbox records a message as it is published, outside the application's
//! transaction. For a record that commits with an order, its relaying guide uses a queue table and
//! a subscriber that publishes the rows. This follows the guide.

use std::{convert::Infallible, num::NonZeroUsize, sync::Arc};

use anyhow::Result;
use contest::{Job, measured};
use futures_util::future::join_all;
use ruststream::ConnectedBroker as _;
use ruststream_lapin::{ConfirmsPublisher, LapinPublish};
use ruststream_sqlx::prelude::*;
use sqlx::{FromRow, PgPool, Row as _, postgres::PgRow};

use crate::{Body, broker, info, send};

/// Claimed by a row lock, which settles a whole batch with one commit.
#[derive(Inbox)]
#[inbox(table = "events")]
struct Event {
    #[field(id, generated)]
    id: i64,
    #[field(payload)]
    payload: Vec<u8>,
}

// By hand, since sqlx's macros would build its driver a second time.
impl FromRow<'_, PgRow> for Event {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self { id: row.try_get("id")?, payload: row.try_get("payload")? })
    }
}

#[derive(FromRef)]
struct Relaying {
    target: Arc<Target>,
}

struct Target {
    publisher: ConfirmsPublisher,
    queue: String,
}

pub(crate) async fn add(job: &Job) -> Result<()> {
    let pool = PgPool::connect(&job.postgres).await?;
    measured(async {
        for _ in 0..job.messages {
            let mut transaction = pool.begin().await?;
            sqlx::query(contest::PLACE_ORDER).execute(&mut *transaction).await?;
            Event { id: 0, payload: job.body.clone().into() }.insert(&mut *transaction).await?;
            transaction.commit().await?;
        }
        Ok(())
    })
    .await?;
    pool.close().await;
    Ok(())
}

/// Has all confirms of a batch in flight.
#[subscriber(InboxQueue::<Event>::new("events"))]
async fn forward(bodies: &[Body<'_>], State(target): State<Arc<Target>>) -> Vec<HandlerOutcome> {
    let sends: Vec<_> =
        bodies.iter().map(|body| send(&target.publisher, &target.queue, body.0)).collect();
    let settle = |sent: Result<()>| match sent {
        Ok(()) => HandlerOutcome::ack(),
        Err(_) => HandlerOutcome::retry(),
    };
    join_all(sends).await.into_iter().map(settle).collect()
}

pub(crate) async fn relay(job: &Job) -> Result<()> {
    let pool = PgPool::connect(&job.postgres).await?;
    let broker = broker(job)?.connect().await?;
    let target = Arc::new(Target {
        publisher: broker.publisher(LapinPublish::default().confirms()),
        queue: job.queue.clone(),
    });
    let batch = NonZeroUsize::try_from(usize::from(job.window))?;
    let service = RustStream::new(info())
        .on_startup(async move |()| Ok::<_, Infallible>(Relaying { target }))
        .with_broker(SqlxBroker::new(pool.clone()), |scope| {
            // As the other relays have: one batch being claimed, one published and one settled.
            scope.include(forward.batch(batch).workers(nonzero!(3)));
        });
    let running = measured(async { Ok(service.start().await?) }).await?;
    running.shutdown().await?;
    broker.shutdown().await?;
    pool.close().await;
    Ok(())
}
