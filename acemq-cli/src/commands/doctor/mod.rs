//! `acemq doctor`: diagnosing the broker and the database.
//!
//! Each file has the checks for one subject. A check only reads, and returns findings with a status
//! and advice. One that cannot run, for example without the management API, is reported as unknown
//! and does not stop the others.
//!
//! # The checks
//!
//! - `broker`, `database`, `management`: a server that is unreachable or rejects the credentials is
//!   a problem. RabbitMQ older than 3.10 is a warning.
//! - `alarms`, `nodes`: a memory or disk alarm, and a node that is stopped or cut off, are
//!   problems. `members` warns of a quorum queue's offline member.
//! - `permissions`, `queues`: a named queue that is forbidden or missing is a problem. A user who
//!   cannot read or publish is a warning, and so is having no queue to check.
//! - `clock` warns if a server's clock is over 5 seconds off.
//! - `consumers`: a queue without a consumer is a problem if it has messages, and otherwise a
//!   warning.
//! - `pipelines`: runs that wait for a removed or renamed step are a problem.
//! - `dead letters`: messages in a `.dlq` or `.parked` queue are a problem, whether ready or
//!   unacknowledged. In a cluster, a quorum queue with a classic `.dlq` is a warning.
//! - `retries` warns if a quorum queue or the scheduler uses classic delay queues. Due messages that a
//!   delay queue has kept for 20 seconds are a problem.
//! - `routes`: a missing or unbound `.dlq` is a problem, and so are delayed messages without a
//!   binding to return by. A missing exchange is a warning while its delay queues are empty.
//! - `delivery limit` warns of a quorum queue that has one, and no dead-letter exchange.
//! - `policies` and `ordering` are described in their modules.
//! - `writes`: a read-only database is a problem.
//! - `search path` warns if the outbox or saga table is in a later schema of the `search_path`.
//! - `snapshot` warns of a snapshot that is five minutes old, and on PostgreSQL also 10,000
//!   transactions.
//! - `vacuum` warns if an outbox or saga table of 100,000 rows or more lacks the vacuum options.
//! - `outbox`: stuck records, and a backlog without a publish for a minute, are problems. Failing
//!   records and a lag of over a minute are warnings. A delayed record is late only from a minute
//!   after its due time.
//! - `sagas`: unresolved, halted and stranded instances are problems, and so are overdue ones with
//!   an earlier list of steps. Retrying for 30 seconds, being due for a minute and making no
//!   progress for an hour are warnings.
//! - `inbox`, `outbox` and `sagas` also warn of rows that expired, were published or finished over
//!   90 days ago.
//!
//! With the management API, a named queue includes its `.failures` queue. Without names, streams,
//! exclusive queues and delay queues are skipped.
//!
//! Without the tag `monitoring`, doctor publishes one unroutable message to see whether publishing
//! is blocked. Without `administrator`, that message also shows whether the user can publish.
//! Without the management API, it cannot see dead letters that another reader holds. The API's
//! counts lag by up to 5 seconds.

mod broker;
mod clock;
mod delivery_limit;
mod failures;
mod finding;
mod ordered_policy;
mod ordering;
mod pipelines;
mod policies;
mod queues;
mod read_only;
mod replication;
mod retries;
mod routes;
mod sagas;
mod search_path;
mod settings;
mod snapshot;
mod stores;
mod table;
mod unpurged;
mod vacuum;

use std::time::Duration;

use acemq::{Client, management::Management};
use clap::{Args, builder::NonEmptyStringValueParser};
use tokio::time::timeout;

pub(super) use self::{
    broker::version,
    failures::{failures_queues, subscription_of},
    finding::{Finding, Status},
    retries::unreturned,
    settings::delay_target,
    stores::Stores,
};
use crate::{
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    management::{HOW_TO_NAME, ManagementArguments},
    output::counted,
};

/// Diagnose the broker and the database, and suggest fixes
///
/// Checks the broker version, alarms, permissions, consumers, dead letters and their routes, queue
/// policies, delivery limits, ordered queues, the outbox, sagas, purging, old snapshots and clocks.
/// Reads no messages and changes no queues or rows.
/// Checks that need a missing management API or database are reported as unknown.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Doctor {
    /// Queues to check, with their .dlq, .parked and delay queues [default: all, which needs the
    /// management API]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Vec<String>,
    /// Exit with 1 on warnings too
    #[arg(long)]
    strict: bool,
    /// Report partial results after this time
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = crate::duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
    #[command(flatten)]
    stores: Stores,
    /// Idempotency table to check; may be repeated [default: acemq_idempotency, if it exists]
    #[arg(long, value_name = "[SCHEMA.]TABLE", help_heading = "Database")]
    inbox_table: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  acemq doctor
  acemq doctor orders invoices --outbox-table billing.outbox
  acemq doctor --strict --json

Exit codes: 0 if no problem was found, otherwise 1. If a check could not run: 3 (server
unreachable), 4 (access refused), 5 (not found) or 6 (timed out).";

impl Doctor {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let mut findings = Vec::new();
        let mut of_stores = Vec::new();
        let check_stores =
            self.stores.check(&self.inbox_table, &mut of_stores, self.timeout, context);
        let (broker, database) = tokio::join!(
            timeout(self.timeout, self.check_broker(&mut findings, context)),
            timeout(self.timeout, check_stores),
        );
        let late = |_| {
            let text = format!("checks timed out after {:?}", self.timeout);
            Err(Failure::new(Exit::TimedOut, text)
                .help("check the server load, or increase --timeout"))
        };
        for (check, ended, findings) in
            [("broker", broker, &mut findings), ("database", database, &mut of_stores)]
        {
            match ended.unwrap_or_else(late) {
                Ok(()) => {}
                Err(failure) if failure.exit() == Exit::Usage => return Err(failure),
                Err(failure) => findings.push(Finding::failed(check, failure)),
            }
        }
        findings.append(&mut of_stores);
        if let Some(file) = &context.config.flag {
            for finding in &mut findings {
                finding.use_config(file);
            }
        }
        ignore_broken_pipe(finding::print(&findings, &context.output))?;
        self.verdict(&findings)
    }

    async fn check_broker(&self, findings: &mut Vec<Finding>, context: &Context) -> Result {
        let mq = self.broker.connect(context).await?;
        findings.push(version(&mq));
        let reached = self.management.reach(&self.broker, &mq, context).await;
        let management =
            reached.map_err(|failure| findings.push(no_management(failure, &self.management))).ok();
        check_connected(&mq, management.as_ref(), &self.queue, &self.broker, findings).await;
        // No message is in flight, so a timeout loses nothing.
        timeout(stores::CLOSE_TIMEOUT, mq.close()).await.ok();
        Ok(())
    }

    fn verdict(&self, findings: &[Finding]) -> Result {
        let count =
            |status| findings.iter().filter(|finding| finding.status == status).count() as u64;
        let found = match (count(Status::Problem), count(Status::Warning)) {
            (0, warnings) if warnings > 0 && self.strict => counted(warnings, "warning"),
            (0, _) => return Ok(()),
            (problems, _) => counted(problems, "problem"),
        };
        let exit = findings.iter().find_map(|finding| finding.exit).unwrap_or(Exit::Failed);
        Err(Failure::new(exit, format!("found {found}")))
    }
}

/// The finding for a management API that cannot be used. It is a problem only if the user named one.
pub(super) fn no_management(failure: Failure, arguments: &ManagementArguments) -> Finding {
    if arguments.is_named() {
        return Finding::failed("management", failure);
    }
    let text = format!(
        "{}; skipped nodes, permission patterns, policies, the broker clock and unnamed queues",
        failure.text()
    );
    Status::Unknown.of("management", text).advise(HOW_TO_NAME)
}

/// Checks a connected broker and the named queues, or all of them.
pub(super) async fn check_connected(
    mq: &Client,
    management: Option<&Management>,
    names: &[String],
    arguments: &BrokerArguments,
    findings: &mut Vec<Finding>,
) {
    findings.extend(broker::alarms_and_permissions(mq, management).await);
    if let Some(management) = management {
        findings.push(clock::of_broker(management).await);
    }
    // The URL may hold a password, but without the flag a command would use another broker.
    let flags: &[&str] = if arguments.is_given() { &["--url", "…"] } else { &[] };
    let checked = queues::check(mq, management, names, flags).await;
    findings.extend(checked.unwrap_or_else(|failure| vec![Finding::failed("queues", failure)]));
}
