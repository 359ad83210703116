//! Connects the service to acemq.

use std::{any::Any, path::Path, time::Duration};

use acemq::{
    Json, OutboxRelay, Queue,
    claim_check::{ClaimCheck, FileClaimCheckStore},
    codec::Avro,
    consume::Router,
    encryption::{Encrypted, Keyring},
    maintenance::Maintenance,
    pipeline::Pipeline,
    request::Requests,
};
use acemq_sql::{SqliteIdempotency, SqliteOutbox, SqliteSchemaRegistry};
use anyhow::Result;
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};

use crate::{
    Settings,
    documents::{self, Documents},
    messages::{INDEXED_SCHEMA, Indexed, Upload},
};

const WEEK: Duration = Duration::from_secs(7 * 86_400);

pub(crate) struct Service {
    pub(crate) documents: Documents,
    pub(crate) pipeline: Pipeline<Upload>,
    pub(crate) lookups: Requests<String, Option<i64>, Encrypted<Json>>,
    /// Dropping these handles would stop their tasks.
    _background: Box<dyn Any>,
}

impl Service {
    pub(crate) async fn start(settings: Settings) -> Result<Self> {
        let Settings { broker, data, key, name, remind_after } = settings;
        std::fs::create_dir_all(&data)?;
        let pool = open(&data.join("documents.db")).await?;
        let outbox = SqliteOutbox::new(pool.clone());
        let inbox = SqliteIdempotency::new(pool.clone()).retention(2 * WEEK);
        // SQLite has one writer per file, and `index` registers its schema while it is that writer.
        let registry = SqliteSchemaRegistry::new(open(&data.join("schemas.db")).await?);
        let uploads = FileClaimCheckStore::new(data.join("uploads"));
        // In production, migrations create the tables and the store.
        sqlx::raw_sql(documents::TABLES).execute(&pool).await?;
        outbox.create_table_if_absent().await?;
        inbox.create_table_if_absent().await?;
        registry.create_table_if_absent().await?;
        uploads.create_if_absent().await?;

        let avro = Avro::registered(INDEXED_SCHEMA, registry)?;
        let mq = acemq::connect(broker).event_codec::<Indexed>(avro).await?;
        let documents = Documents { mq: mq.clone(), pool, outbox: outbox.clone(), remind_after };
        let keyring = Keyring::new("1", key)?;
        let encrypted = || Encrypted::new(Json, keyring.clone());

        let pipeline = Pipeline::builder(&mq, &name)
            .with_state(documents.clone())
            .with_inbox(inbox.clone(), outbox.clone())
            // Encryption is inside, so the stored uploads are encrypted too.
            .codec(ClaimCheck::new(encrypted(), uploads))
            .filter("scan", documents::scan)
            .step("extract", documents::extract)
            .filter("approve", documents::approve)
            .last("index", documents::index)
            .start()
            .await?;

        let notices = Router::new().on_event(documents::announce).on_event(documents::remind);
        let notices = mq.subscribe(format!("{name}-notices"), notices);
        let notices = notices.in_transaction(inbox.clone()).await?;

        // The reply to an encrypted request is encrypted too.
        let (queue, state) = (format!("{name}-lookups"), documents.clone());
        mq.declare_queue(&Queue::new(&queue).quorum_dead_letters()).await?;
        let responder = mq.consumer(&queue).codec(encrypted());
        let responder = responder.respond(move |name| state.clone().look_up(name)).await?;
        let requester = mq.requester().skip_abandoned().await?;
        let lookups = requester.to("", queue).codec(encrypted());

        // The lease is how long a killed replica delays the records that it had claimed.
        let relay = OutboxRelay::builder(&mq, outbox.clone()).lease(Duration::from_secs(5)).start();
        let purges = Maintenance::builder(&mq).outbox(outbox, WEEK).idempotency(inbox).start();
        let background = Box::new((notices, responder, requester, relay, purges));
        Ok(Self { documents, pipeline, lookups, _background: background })
    }
}

async fn open(file: &Path) -> sqlx::Result<SqlitePool> {
    SqlitePool::connect_with(SqliteConnectOptions::new().filename(file).create_if_missing(true))
        .await
}
