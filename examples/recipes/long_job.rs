// A long export, one page for each message. Its row in `jobs` is its status.
//
// As one long handler, the export would be interrupted by every deploy, and lose an attempt each time. So it is
// cut into slices of a few seconds. Each message does one slice, updates the job's row and records the next
// message. An `UPDATE` of that row cancels the job.
//
// After a crash or a deploy, only the current slice runs again. A dead-lettered slice stops the job until you
// replay it.

use acemq::{Client, Event, Message};
use acemq_sql::{PostgresOutbox, PostgresTx};

/// To start a job, insert its row and record this event in one transaction.
#[derive(serde::Serialize, serde::Deserialize)]
struct SliceDue(String);

impl Event for SliceDue {
    const EXCHANGE: &str = "exports";
    const TYPE: &str = "slice.due";
}

/// Waits for the running slice, which has locked the row. No slice runs after it.
const CANCEL: &str = "UPDATE jobs SET is_cancelled = TRUE WHERE id = $1 AND done < total";

const ADVANCE: &str = "
    UPDATE jobs SET done = done + 1 WHERE id = $1 AND done < total AND NOT is_cancelled
    RETURNING done, total";

async fn export(
    (mq, outbox): (Client, PostgresOutbox),
    due: Message<SliceDue>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    let job = &due.payload().0;
    let advance = sqlx::query_as::<_, (i32, i32)>(ADVANCE).bind(job);
    let Some((page, total)) = advance.fetch_optional(&mut **tx).await? else { return Ok(()) };
    // The slice's work.
    sqlx::query("INSERT INTO pages VALUES ($1, $2)")
        .bind(job)
        .bind(page)
        .execute(&mut **tx)
        .await?;
    if page < total {
        outbox.add(tx, &mq.record(due.payload()).caused_by(due.envelope()).await?).await?;
    }
    Ok(())
}
