//! Describes what a trace has searched, and within which bounds.

use std::mem;

use acemq_sql::search::Window;

use super::{
    letters::Letters,
    records::{NEARBY, UNPUBLISHED},
    sources::Sources,
    story::Remedy,
    tracer::Tracer,
};
use crate::output::timestamp_in_seconds;

/// More dead-letter queues than this are only counted.
const NAMED_QUEUES: usize = 5;

impl Tracer<'_> {
    /// Also reports the tables that are missing, or that show only some of their rows.
    pub(super) async fn scope(&mut self, letters: &Letters) -> Vec<String> {
        let mut lines = self.answering_tables().await;
        if !lines.is_empty() {
            lines.push(self.text_scope());
            lines.push(format!(
                "follow-ups among the {UNPUBLISHED} oldest unpublished records, and the {NEARBY} \
                 published after their cause was published or handled"
            ));
        }
        lines.extend(mem::take(&mut self.coverage.searched));
        lines.extend(match letters.read.len() {
            0 => None,
            1..=NAMED_QUEUES => Some(Vec::from_iter(letters.read.iter().cloned()).join(", ")),
            count => Some(format!("{count} dead-letter and parking queues")),
        });
        let unread = "no work queue and no scheduled message, so a message that was sent without \
                      an outbox can be missed";
        lines.push(unread.to_owned());
        lines
    }

    /// A line for each database.
    async fn answering_tables(&mut self) -> Vec<String> {
        let Sources { outboxes, inboxes, sagas, names, .. } = self.sources;
        let coverage = &mut self.coverage;
        let mut tables = vec![Vec::new(); names.len()];
        for it in outboxes {
            let Some(table) = coverage.ask(it, it.search.describe()).await else { continue };
            if table.has_row_security {
                let gap = "row-level security may hide records from this user";
                coverage.gap_in(it, gap, Remedy::Repeat);
            }
            tables[it.database].push(&*it.name);
        }
        for it in inboxes {
            tables[it.database]
                .extend(coverage.ask(it, it.search.keys(&[])).await.map(|_| &*it.name));
        }
        for it in sagas {
            let answer = coverage.ask(it, it.search.existing(&[])).await;
            tables[it.database].extend(answer.map(|_| &*it.name));
        }
        coverage.report_missing();
        if names.is_empty() {
            let gap = "no database was given, so no outbox, inbox or saga was searched";
            coverage.gap_with(gap.to_owned(), Remedy::Database);
        }
        let databases = names.iter().zip(tables).filter(|(_, tables)| !tables.is_empty());
        databases.map(|(name, tables)| format!("database {name}: {}", tables.join(", "))).collect()
    }

    fn text_scope(&self) -> String {
        if !self.searches_history {
            return "unpublished records and unfinished sagas; the others by id only, because the \
                    text is a record's id and no period is stated"
                .to_owned();
        }
        let Window { since, until } = self.question.window();
        format!(
            "unpublished records and unfinished sagas, and those published or finished from {} \
             until {}",
            timestamp_in_seconds(since),
            until.map_or_else(|| "now".to_owned(), timestamp_in_seconds)
        )
    }
}
