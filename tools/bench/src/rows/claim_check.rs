//! Large payloads stored in a directory, with their keys sent through the broker.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use acemq::{ClaimCheck, Client, FileClaimCheckStore, RawBytes};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use tokio::task::spawn_blocking;

use super::consume::{PREFETCH, consumer, handle_all};
use crate::{
    bench::{Bench, QueueKind::Classic, declare, wait_for_depth},
    finding::Measure,
    pairs::{Reading, Side, alternate_sides, timed},
    raw::{self, Content, Raw},
    row::Row,
};

const ABOUT: &str = "256 KiB payloads sent serially with `ClaimCheck` on a directory and then \
    consumed, against the same on lapin: write, sync and rename the file, sync its directory, \
    publish the key with a confirm, and read the file before the ack";

const PAYLOAD: usize = 256 * 1024;
/// The prefix of a claim-check frame that holds a key.
const STORED: &[u8] = &[0xAC, 0x01, 0x01];

pub(super) fn rows() -> Vec<Row> {
    let pairs = async |bench: &Bench| {
        alternate_sides(bench.rounds, async |side| reading(bench, side).await).await
    };
    vec![
        Row::compare("claim-check/files", ABOUT, Measure::FOR_INFORMATION, pairs)
            .rounds(9)
            .messages(100),
    ]
}

async fn reading(bench: &Bench, side: Side) -> Result<Reading> {
    let (folder, queue) = (tempfile::tempdir()?, declare(&bench.mq, Classic).await?);
    let trip = Trip {
        queue: queue.clone(),
        folder: folder.path().to_owned(),
        payload: vec![b'.'; PAYLOAD].into(),
        messages: bench.messages,
    };
    let took = match side {
        Side::Acemq => timed(trip.with_acemq(bench.mq.clone())).await?,
        Side::Reference => timed(trip.baseline(bench.raw.clone())).await?,
    };
    let files = fs::read_dir(&folder)?.count();
    ensure!(files == bench.messages, "{files} files for {} messages", bench.messages);
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(took)
}

struct Trip {
    queue: String,
    folder: PathBuf,
    payload: Bytes,
    messages: usize,
}

impl Trip {
    async fn with_acemq(self, mq: Client) -> Result<()> {
        let codec = ClaimCheck::new(RawBytes::default(), FileClaimCheckStore::new(self.folder));
        let publisher = mq.publisher::<Bytes>("", &*self.queue).codec(codec.clone());
        for _ in 0..self.messages {
            ensure!(
                publisher.send(&self.payload).await?.confirmed(),
                "a message was not confirmed"
            );
        }
        handle_all(consumer(&mq, &self.queue, 1).codec(codec), self.messages, PAYLOAD).await
    }

    async fn baseline(self, raw: Raw) -> Result<()> {
        let Self { queue, folder, payload, messages } = &self;
        for _ in 0..*messages {
            let (folder, payload) = (folder.clone(), payload.clone());
            let key = spawn_blocking(move || store(&folder, &payload)).await??;
            let body = [STORED, key.as_bytes()].concat();
            raw::send(&raw.publishing, queue, &body, Content::SameAsAcemq.properties(queue))
                .await?;
        }
        raw::handle(raw.consuming().await?, queue, *messages, PREFETCH, 1, |delivery| async move {
            let key = delivery.data.strip_prefix(STORED).context("no key")?;
            let file = folder.join(str::from_utf8(key)?);
            let read = spawn_blocking(|| fs::read(file)).await??.len();
            ensure!(read == PAYLOAD, "a payload of {read} bytes");
            Ok(())
        })
        .await
    }
}

fn store(folder: &Path, payload: &[u8]) -> io::Result<String> {
    let key = uuid::Uuid::new_v4().to_string();
    let partial = folder.join(format!("{key}.partial"));
    let mut file = File::create_new(&partial)?;
    file.write_all(payload)?;
    file.sync_all()?;
    fs::rename(partial, folder.join(&key))?;
    File::open(folder)?.sync_all()?;
    Ok(key)
}
