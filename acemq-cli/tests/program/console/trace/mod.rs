//! `acemq trace`, and the same story in the console.

mod complete;
mod hotel;
mod limits;
mod shop;
mod soak;
mod tables;
mod truth;

use serde_json::Value;

use crate::support::Ended;

/// The entries and the summary of a run with `--json`.
pub(super) struct Story {
    entries: Vec<Value>,
    summary: Value,
    code: Option<i32>,
}

impl Story {
    #[track_caller]
    pub(super) fn of(ended: &Ended) -> Self {
        let mut entries = ended.objects();
        let summary = entries.pop().expect(&ended.stderr);
        Self { entries, summary, code: ended.code }
    }

    fn ids(&self) -> Vec<&str> {
        self.entries.iter().map(|entry| entry["id"].as_str().expect("an id")).collect()
    }

    /// A line per entry, with a `>` per level: `> order.billed: published, billing handled`.
    pub(super) fn outline(&self) -> String {
        let text = |value: &Value| value.as_str().map(|it| format!("{it} ")).unwrap_or_default();
        let step = |it: &Value| format!("{}{}", text(&it["queue"]), text(&it["state"]).trim_end());
        let line = |entry: &Value| {
            let steps = Vec::from_iter(entry["steps"].as_array().expect("steps").iter().map(step));
            let depth = "> ".repeat(entry["depth"].as_u64().expect("a depth") as usize);
            let kind = entry["type"].as_str().or_else(|| entry["kind"].as_str()).expect("a kind");
            format!("{depth}{kind}: {}", steps.join(", "))
        };
        Vec::from_iter(self.entries.iter().map(line)).join("\n")
    }

    pub(super) fn headline(&self) -> &str {
        self.summary["headline"].as_str().expect("a headline")
    }

    /// Whether everything but the broker, which it was not given, has been searched.
    fn lacks_only_the_broker(&self) -> bool {
        let gaps = self.summary["not_searched"].as_array().expect("gaps");
        self.code == Some(1)
            && matches!(&gaps[..], [gap] if gap.to_string().contains("no queue was searched"))
    }

    /// Whether an entry or the summary contains the text.
    fn says(&self, text: &str) -> bool {
        self.entries.iter().chain([&self.summary]).any(|it| it.to_string().contains(text))
    }

    #[track_caller]
    pub(super) fn assert_says(&self, text: &str) {
        assert!(self.says(text), "{text:?} is not in {:#?} or {:#}", self.entries, self.summary);
    }
}
