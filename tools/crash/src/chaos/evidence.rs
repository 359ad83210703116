//! The final state of the shop, read with plain SQL and the raw client.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::ValueEnum as _;

use super::deploy::Deploys;
use crate::{
    ledger::Moment,
    observer::Observer,
    run_log::RunLog,
    shop::{Effect, IN_TIME, Shop, routes},
};

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Each order's effects, oldest first.
    pub(super) journal: BTreeMap<String, Vec<Entry>>,
    /// The status of each order's saga, or `HALTED`.
    pub(super) sagas: BTreeMap<String, String>,
    /// Unpublished records of the ordered outbox.
    pub(super) unpublished: Vec<String>,
    /// Its records that have a failed attempt, with the reason.
    pub(super) failed: Vec<String>,
    /// The reason of each dead letter, by its queue and id.
    pub(super) dead_letters: BTreeMap<(String, String), String>,
    /// Queues that still hold messages.
    pub(super) left_over: Vec<String>,
    pub(super) deploys: Option<Deploys>,
}

/// A row of the journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) position: i64,
    pub(super) effect: Effect,
    pub(super) number: u64,
    pub(super) moment: Moment,
    /// Whether the writing process had a shifted clock.
    pub(super) shifted: bool,
}

impl Evidence {
    pub(super) async fn of_database(shop: &Shop) -> Result<Self> {
        let texts = async |sql: &'static str| {
            sqlx::query_scalar::<_, String>(sql).fetch_all(&shop.pool).await
        };
        let sagas = "SELECT split_part(instance, '/', 2), \
            CASE WHEN state::jsonb ->> 'halted' = 'true' THEN 'HALTED' ELSE status::text END \
            FROM acemq_saga";
        let sagas: Vec<(String, String)> = sqlx::query_as(sagas).fetch_all(&shop.pool).await?;
        let failed = "SELECT concat(id, ': ', last_error) FROM acemq_outbox WHERE attempts > 0";
        let mut evidence = Self {
            sagas: sagas.into_iter().collect(),
            unpublished: texts("SELECT id FROM acemq_outbox WHERE published_at IS NULL").await?,
            failed: texts(failed).await?,
            ..Self::default()
        };
        let rows: Vec<(i64, String, String, i64, i64, bool)> =
            sqlx::query_as("SELECT * FROM journal ORDER BY position").fetch_all(&shop.pool).await?;
        for (position, order, effect, number, moment, shifted) in rows {
            let effect = Effect::from_str(&effect, true).map_err(anyhow::Error::msg)?;
            let (number, moment) = (number.try_into()?, Moment(moment.try_into()?));
            let entry = Entry { position, effect, number, moment, shifted };
            evidence.journal.entry(order).or_default().push(entry);
        }
        Ok(evidence)
    }

    /// Counts the remaining messages and consumes the dead letters.
    pub(super) async fn add_broker(&mut self, observer: &Observer) -> Result<()> {
        for queue in routes::CONSUMED.into_iter().chain(routes::IN_TRANSIT) {
            let waiting = observer.waiting(queue).await?;
            self.left_over.extend((waiting > 0).then(|| format!("{queue}: {waiting}")));
        }
        for queue in routes::CONSUMED {
            for queue in [format!("{queue}.dlq"), format!("{queue}.parked")] {
                for (id, reason) in observer.dead_letters(&queue).await? {
                    self.dead_letters.insert((queue.clone(), id), reason);
                }
            }
        }
        Ok(())
    }

    pub(super) fn keep(&self, run_log: &RunLog) -> Result<()> {
        let journal = self.journal.iter().flat_map(|(order, entries)| {
            entries.iter().map(move |entry| format!("{order} {entry:?}"))
        });
        run_log.keep("journal.txt", journal)?;
        run_log
            .keep("sagas.txt", self.sagas.iter().map(|(id, status)| format!("{id} {status}")))?;
        let letters = self.dead_letters.iter();
        run_log.keep(
            "dead-letters.txt",
            letters.map(|((queue, id), why)| format!("{id} {queue} {why}")),
        )
    }

    pub(super) fn entries(&self, order: &str, effect: Effect) -> impl Iterator<Item = &Entry> {
        self.journal.get(order).into_iter().flatten().filter(move |entry| entry.effect == effect)
    }

    pub(super) fn has(&self, order: &str, effect: Effect) -> bool {
        self.entries(order, effect).next().is_some()
    }

    /// Whether the bank refused a capture that followed an unanswered or interrupted one.
    pub(super) fn was_retry_refused(&self, order: &str) -> bool {
        self.entries(order, Effect::CaptureRefused).any(|entry| entry.number > 1)
    }

    /// Whether the saga accepted the `notify` or `cancel` that this effect records.
    pub(super) fn came_in_time(&self, order: &str, effect: Effect) -> bool {
        self.entries(order, effect).any(|entry| entry.number.cast_signed() == IN_TIME)
    }
}
