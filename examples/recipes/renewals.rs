// A monthly charge: a loop of delayed records, which runs until `is_active` is cleared.
//
// A membership is no saga, because a saga runs each step once, and cancelling it would refund the past. So it
// lives in a row of your own. The handler begins a short saga for each charge, and adds a delayed record for
// the next month. Each month's saga needs an id of its own, because `begin` ignores a known id.

use std::time::Duration;

use acemq::{Client, Event, Message, saga::DurableSaga};
use acemq_sql::{PostgresOutbox, PostgresSagaStore, PostgresTx};

#[derive(serde::Serialize, serde::Deserialize)]
struct RenewalDue {
    member: String,
    period: u32,
}

impl Event for RenewalDue {
    const EXCHANGE: &str = "memberships";
    const TYPE: &str = "renewal.due";
}

type Charge = DurableSaga<String, (), PostgresSagaStore>;

const PERIOD: Duration = Duration::from_hours(30 * 24);

async fn renew(
    (mq, outbox, charge): (Client, PostgresOutbox, Charge),
    due: Message<RenewalDue>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    let RenewalDue { member, period } = due.payload();
    let active = sqlx::query("SELECT FROM memberships WHERE id = $1 AND is_active FOR UPDATE");
    if active.bind(member).fetch_optional(&mut **tx).await?.is_some() {
        let _ = charge.begin(tx, &format!("{member}-{period}"), member).await?;
        let next = RenewalDue { member: member.clone(), period: period + 1 };
        outbox.add(tx, &mq.record(&next).after(PERIOD).await?).await?;
    }
    Ok(())
}
