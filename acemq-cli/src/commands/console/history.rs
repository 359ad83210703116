//! The actions of earlier runs, from the end of the audit log.
//!
//! They are restored from the last 8 MiB, unless the log is a pipe. The default log is shared, so
//! only the actions on one of this console's broker URLs are taken from it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use serde::Deserialize;

/// How many bytes are read. An entry with 1,000 UUIDs takes 40 kB.
const TAIL: u64 = 8 * 1024 * 1024;

#[derive(Default)]
pub(super) struct History {
    /// Newest first.
    pub(super) actions: Vec<PastAction>,
    /// Whether the log has earlier entries that were not read.
    pub(super) is_cut: bool,
}

/// An action as its audit entries describe it.
#[derive(Deserialize)]
pub(super) struct PastAction {
    pub(super) id: String,
    pub(super) time: String,
    event: String,
    action: String,
    /// Missing in the logs of older releases.
    title: Option<String>,
    pub(super) user: Option<String>,
    pub(super) broker: Option<String>,
    pub(super) details: BTreeMap<String, String>,
    pub(super) count: u64,
    /// Unknown if the action has no second entry.
    pub(super) done: Option<u64>,
    pub(super) error: Option<String>,
}

impl PastAction {
    pub(super) fn title(&self) -> &str {
        self.title.as_ref().unwrap_or(&self.action)
    }

    pub(super) fn state(&self) -> &str {
        if self.event == "started" { "interrupted" } else { &self.event }
    }

    /// The file of a discard, if it is still in `folder`. The log cannot name any other file.
    pub(super) fn saved_file(&self, folder: &Path) -> Option<PathBuf> {
        let name = Path::new(self.details.get("saved_in")?).file_name()?.to_str()?;
        let path = folder.join(name);
        (name.starts_with("discarded-") && path.is_file()).then_some(path)
    }
}

/// The latest actions that are `wanted`. A pipe or a terminal has none.
pub(super) fn read(log: &Path, wanted: impl Fn(&PastAction) -> bool) -> io::Result<History> {
    let metadata = fs::metadata(log)?;
    if !metadata.is_file() {
        return Ok(History::default());
    }
    let mut file = File::open(log)?;
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(TAIL)))?;
    let mut tail = Vec::new();
    file.take(TAIL).read_to_end(&mut tail)?;
    // The seek or a crash can cut a line.
    let entries = tail.rsplit(|byte| *byte == b'\n').flat_map(serde_json::from_slice::<PastAction>);
    let mut actions = Vec::new();
    let mut ends = BTreeMap::new();
    for entry in entries {
        if entry.event != "started" {
            ends.insert(entry.id.clone(), entry);
        } else if wanted(&entry) {
            // An older release names no broker in the second entry if the connection was lost.
            let end = ends.remove(&entry.id);
            actions.push(match end {
                Some(end) => PastAction { time: entry.time, broker: entry.broker, ..end },
                None => entry,
            });
        }
    }
    Ok(History { actions, is_cut: metadata.len() > TAIL })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn older_log_yields_wanted_actions_and_only_their_discards() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("audit.jsonl");
        let entries = [
            ("a", "started", Some("ours"), "/moved/discarded-1.jsonl"),
            ("b", "started", Some("theirs"), "discarded-1.jsonl"),
            ("c", "started", Some("ours"), log.to_str().unwrap()),
            ("a", "failed", None, "/moved/discarded-1.jsonl"),
        ];
        let lines = entries.map(|(id, event, broker, file)| {
            let entry = json!({
                "id": id, "time": "", "event": event, "action": "discard", "broker": broker,
                "details": { "saved_in": file }, "count": 1,
            });
            format!("{entry}\r\n{{\"cut\n")
        });
        fs::write(&log, lines.concat()).unwrap();
        fs::write(folder.path().join("discarded-1.jsonl"), "{}").unwrap();
        let history = read(&log, |action| action.broker.as_deref() == Some("ours")).unwrap();
        let found = history.actions.iter().map(|action| {
            (&*action.id, action.state(), action.saved_file(folder.path()).is_some())
        });
        assert_eq!(Vec::from_iter(found), [("c", "interrupted", false), ("a", "failed", true)]);
    }
}
