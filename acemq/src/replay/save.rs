//! Writing messages to a file before they are discarded.

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    sync::Arc,
    time::Duration,
};

use tokio::{task::spawn_blocking, time::timeout};

use super::queued::QueuedMessage;
use crate::error::{Error, ErrorKind, Result};

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Appends messages in the export format, and waits until they are on disk.
pub(super) async fn append(file: Arc<File>, messages: Vec<QueuedMessage>) -> Result<()> {
    let writing = spawn_blocking(move || {
        let length = file.metadata()?.len();
        // An import refuses a file that ends in a partial line.
        write(&file, &messages).inspect_err(|_| _ = file.set_len(length))
    });
    let written = match timeout(WRITE_TIMEOUT, writing).await {
        Ok(joined) => joined.map_err(io::Error::from).flatten(),
        Err(elapsed) => Err(elapsed.into()),
    };
    written.map_err(|cause| {
        let text = format!("cannot save messages, so they were not discarded: {cause}");
        Error::new(ErrorKind::Store, text).with_quoted_source(cause)
    })
}

fn write(file: &File, messages: &[QueuedMessage]) -> io::Result<()> {
    let mut writer = BufWriter::new(file);
    for message in messages {
        serde_json::to_writer(&mut writer, message)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()?;
    file.sync_data()
}
