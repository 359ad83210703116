//! `acemq trace`: the story of a message, from the outboxes, inboxes, sagas and the broker.
//!
//! The console uses the same [`Tracer`], with its snapshots in place of [`reading`].
//!
//! # What is searched
//!
//! Each statement uses an existing index and ends after `--timeout`. SQLite cannot cancel a
//! statement, so there the command only stops waiting.
//!
//! - A record's id finds that record at any age, by its primary key, and the unpublished records
//!   and unfinished sagas that contain the id. With `--since`, published and finished ones are
//!   searched too.
//! - Text is searched in the records that were published in the window, newest first, and in the
//!   oldest 100,000 unpublished ones. An outbox with more makes the trace incomplete.
//! - A bare saga id is tried with the sagas of the 1,000 newest instances per status. Text is
//!   searched in unfinished and unresolved instances and in those that finished in the window, with
//!   up to 200 candidates per status.
//! - Follow-ups are searched in each outbox's oldest 100,000 unpublished records, and in the 5,000
//!   that were published after their cause was published or handled.
//! - Delay queues and classic dead-letter queues are read, the latter up to 100,000 messages each.
//!
//! # When a trace is incomplete
//!
//! Within those bounds, whatever could not be searched or was skipped is a gap. Any queue can hold
//! another service's message about the same order, so no gap is ever ruled harmless. Each has a
//! [`Remedy`], from which [`completion`] builds the commands that complete the trace. Some have
//! none: an encrypted body, an exclusive queue, or an exchange whose type a plugin defines.
//!
//! Work queues and the scheduler's queues are never read. Even a complete trace can therefore miss
//! a message that was sent without an outbox, and has not failed.

mod broker;
mod completion;
mod coverage;
mod delivery;
mod headline;
mod inbox;
mod instance;
mod letters;
mod message;
mod print;
mod question;
mod queues;
mod ranking;
mod reading;
mod records;
pub(super) mod rows;
mod sagas;
mod scope;
mod sources;
mod state;
pub(super) mod story;
mod tracer;
mod waiting;

use std::{
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use acemq::Client;
use clap::{Args, builder::NonEmptyStringValueParser};
use tokio::time::timeout;

pub(super) use self::{
    broker::{Broker, is_part_of},
    letters::Letters,
    question::{DEFAULT_LIMIT, Question},
    sources::{Flags, Sources, Tables, addresses},
    tracer::Tracer,
};
use self::{
    question::MAX_LIMIT,
    reading::Reader,
    story::{Remedy, Story},
};
use crate::{
    avro::{Registry, RegistryArguments},
    connect::BrokerArguments,
    context::Context,
    database::{Database, DatabaseArguments, on_database},
    duration::{self, parse_time},
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    guard::Guard,
    management::ManagementArguments,
    output::escape::quoted,
    search::Term,
    secret::Secret,
};

/// How long a connection may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Show where a message is: in an outbox, handled, waiting for a retry or dead-lettered
///
/// Prints a one-line answer, a timeline of the closest matches with their follow-ups and saga steps,
/// and the commands that fix what it found. Changes no row, and never reads a work queue. Bound
/// queues and delay queues come from the management API.
#[derive(Args, Debug)]
// A suggested command can repeat a flag, such as --limit, with another value.
#[command(after_help = EXAMPLES, args_override_self = true)]
pub(crate) struct Trace {
    /// Message id, correlation id, or any text in a body, header or error
    text: Term,
    /// Search records published since this time: 2h (ago) or 2026-03-06T21:30:00Z [default: 24h
    /// before --until]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<SystemTime>,
    /// Search records published until this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<SystemTime>,
    /// Maximum number of matching records, dead letters and saga instances, each
    #[arg(long, short = 'n', value_name = "NUMBER", default_value_t = DEFAULT_LIMIT as u16, value_parser = clap::value_parser!(u16).range(1..=MAX_LIMIT as i64))]
    limit: u16,
    /// Also show looser matches, such as 15000 and order-5000 for 5000
    #[arg(long)]
    loose: bool,
    /// List what was searched, even if something was found
    #[arg(long)]
    show_searched: bool,
    /// Read only the .dlq, .parked and delay queues of this queue and its partitions; may be repeated
    /// [default: all, which needs the management API]
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    queue: Vec<String>,
    /// Read the delay queues of --queue that have this delay in their name, even without the
    /// management API; may be repeated
    #[arg(long, value_name = "DURATION", requires = "queue", value_parser = duration::parse)]
    delay: Vec<Duration>,
    /// Also read quorum dead-letter queues. This republishes their messages to the same queue, which
    /// can change their order
    #[arg(long)]
    read_quorum: bool,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    registry: RegistryArguments,
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
}

// Not a doc comment, because clap would use it as the command's help.
#[derive(Args, Debug)]
#[command(next_help_heading = "Database")]
struct Databases {
    /// Database URL of a service; may be repeated [env: ACEMQ_DATABASE_URL, then DATABASE_URL].
    /// Keep passwords in the environment or a file
    #[arg(long, value_name = "URL")]
    database: Vec<Secret>,
    /// Read a database URL from this file; may be repeated
    #[arg(long, value_name = "FILE")]
    database_file: Vec<PathBuf>,
    /// Outbox table in any of the databases; may be repeated [default: acemq_outbox]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    outbox_table: Vec<String>,
    /// Idempotency table in any of the databases; may be repeated [default: acemq_idempotency]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    inbox_table: Vec<String>,
    /// Saga table in any of the databases; may be repeated [default: acemq_saga]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    saga_table: Vec<String>,
    /// Failed attempts after which a record is stuck [default: 10]
    #[arg(long, value_name = "COUNT", env = "ACEMQ_RELAY_MAX_ATTEMPTS", hide_env_values = true, value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
    /// Timeout for each SQL statement
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration::parse)]
    timeout: Duration,
}

const EXAMPLES: &str = "\
Examples:
  acemq trace 4711
  acemq trace 4711 --database-file shop.url --database-file billing.url
  acemq trace ada@example.com --since 7days --read-quorum
  acemq trace 4711 --no-management --queue billing --delay 5m --delay 2h
  acemq trace 4711 --json | jq -c '.steps[]?'

Exit codes: 0 if something was found, 5 if nothing was, and 1 if the trace is incomplete,
because something could not be searched or was skipped.";

impl Trace {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let mut question = Question::new(
            self.text.clone(),
            self.since,
            self.until,
            self.limit.into(),
            self.loose,
        )?;
        question.command_line = Some(command_line());
        let sources = self.databases.open(self.broker.is_given(), context)?;
        let registry = self.registry.open(&sources.databases)?;
        if sources.databases.is_empty() && self.registry.is_given() {
            return Err(Failure::usage("--registry-table needs a database"));
        }
        let mq = match self.broker.connect(context).await {
            Err(failure)
                if failure.exit() == Exit::Usage && self.needs_broker(&sources, context) =>
            {
                return Err(failure);
            }
            connected => connected,
        };
        let started = Instant::now();
        let story = tokio::select! {
            story = self.trace(&question, &sources, &registry, mq.as_ref(), context) => Ok(story),
            () = context.interrupt.requested() => Err(Failure::interrupted()),
        };
        let took = started.elapsed();
        // Closing settles the dead letters that an interrupted read has in flight.
        if let Ok(mq) = &mq {
            timeout(CLOSE_TIMEOUT, mq.close()).await.ok();
        }
        for database in &sources.databases {
            on_database!(database, pool => timeout(CLOSE_TIMEOUT, pool.close()).await.ok());
        }
        let story = story?;
        ignore_broken_pipe(print::print(&story, took, self.show_searched, &context.output))?;
        verdict(&story)
    }

    /// Whether wrong broker settings are an error. Without any, the databases are still searched.
    fn needs_broker(&self, sources: &Sources, context: &Context) -> bool {
        sources.databases.is_empty()
            || self.broker.is_given()
            || self.read_quorum
            || !self.queue.is_empty()
            || context.config.url_file.is_some()
            || self.broker.address(context).is_ok()
    }

    async fn trace(
        &self,
        question: &Question,
        sources: &Sources,
        registry: &Registry,
        mq: std::result::Result<&Client, &Failure>,
        context: &Context,
    ) -> Story {
        let mq = match mq {
            Ok(mq) => mq,
            Err(failure) => {
                let broker = Broker::new(None, Err("no broker".to_owned()), &self.queue).await;
                let tracer = Tracer::start(question, sources, registry, broker).await;
                let mut letters = tracer.letters();
                let is_unnamed = failure.exit() == Exit::Usage;
                let remedy = if is_unnamed { Remedy::Broker } else { Remedy::Repeat };
                let gap = format!("no queue was searched: {}", failure.text());
                letters.gap_with(None, gap, remedy);
                return tracer.finish(letters).await;
            }
        };
        let guard = Guard::new(mq, &self.broker, &self.management, false, context);
        let management =
            guard.management().await.as_ref().map_err(|failure| failure.text().to_owned());
        let broker = Broker::new(Some(mq.clone()), management.cloned(), &self.queue).await;
        let mut tracer = Tracer::start(question, sources, registry, broker).await;
        let mut letters = tracer.letters();
        let reader = Reader { mq, guard: &guard, registry, read_quorum: self.read_quorum };
        reader.read(&self.queue, &mut tracer, &mut letters).await;
        for queue in tracer.delay_queues_with(&self.delay, &mut letters).await {
            tracer.read_delay_queue(mq, &queue, &mut letters).await;
        }
        tracer.finish(letters).await
    }
}

impl Databases {
    /// Does not connect, so that an unreachable database is a gap and the others are still searched.
    fn open(&self, is_broker_given: bool, context: &Context) -> Result<Sources> {
        let mut urls = addresses("--database", &self.database, &self.database_file, context)?;
        let ambient = DatabaseArguments::default();
        let is_database_given = !urls.is_empty();
        let tables = Tables {
            outboxes: &self.outbox_table,
            inboxes: &self.inbox_table,
            sagas: &self.saga_table,
            max_attempts: self.max_attempts.or(context.config.relay.max_attempts),
        };
        let names_tables =
            [tables.outboxes, tables.inboxes, tables.sagas].iter().any(|names| !names.is_empty());
        if !is_database_given && (names_tables || ambient.is_set(context)) {
            urls.push(ambient.address(context)?);
        }
        let databases = urls.iter().map(Database::unopened_at).collect::<Result<_>>()?;
        let flags = Flags { is_broker_given, is_database_given };
        Sources::new(databases, &tables, self.timeout, flags, context)
    }
}

fn verdict(story: &Story) -> Result {
    match (story.entries.is_empty(), story.gaps.is_empty()) {
        (false, true) => Ok(()),
        (false, false) => Err(Failure::new(Exit::Failed, "the trace is incomplete")),
        (true, false) => {
            Err(Failure::new(Exit::Failed, "no match so far, but the search is incomplete"))
        }
        (true, true) => Err(Failure::new(Exit::NotFound, "no match in what was searched")
            .help("--since searches further back, and --database adds another service")),
    }
}

/// The quoted arguments of this process, without URLs, which may hold passwords.
fn command_line() -> Vec<String> {
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    Vec::from_iter(words.flat_map(|word| match word.split_once('=') {
        _ if !word.contains("://") => vec![quoted(&word).into_owned()],
        Some((flag, _)) if flag.starts_with("--") => vec![quoted(flag).into_owned(), "…".into()],
        _ => vec!["…".to_owned()],
    }))
}
