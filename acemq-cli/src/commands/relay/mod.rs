//! `acemq relay`: a standalone relay for outboxes written in any language.
//!
//! It runs the library's relay once per outbox table, and has no relay logic of its own. `settings`
//! merges the flags, the environment and the config file. `outbox` hides the kind of database, and
//! `log` prints the events.
//!
//! Startup counts each backlog, so a large one slows it down. An incompatible table, an unsupported
//! server setting or a port in use exits with 2. With `--once`, the records that remain are those
//! that have failed, wait behind a failed one, or are held by another relay.
//!
//! An entry of `[[relay.outbox]]` without a database uses the default one, and its `name`, which
//! logs, health and metrics show, defaults to the table's. A database or table flag replaces the
//! whole list, and so does `ACEMQ_RELAY_TABLES`, which takes table names separated by commas.
//! Rails' database URLs, such as `mysql2:`, are accepted.

mod log;
mod outbox;
mod settings;

use std::{net::SocketAddr, time::Duration};

use acemq::{
    Client, ErrorKind,
    actuator::{Actuator, Prometheus},
    connection::ConnectionState,
};
use clap::Args;
use serde_json::json;
use tokio::task::JoinSet;

use self::{
    log::{Log, Tone},
    outbox::{Names, Outbox, Source},
    settings::RelaySettings,
};
use crate::{
    config::relay::{OutboxConfig, TableName},
    connect::BrokerArguments,
    context::Context,
    database::DatabaseArguments,
    exit::Exit,
    failure::{Failure, Result},
};

/// Publish committed outbox records for services in any language
///
/// Delivery is at least once, under the record's id: a record is marked as published after it is
/// routed and confirmed. On SIGTERM or Ctrl-C the relay shuts down gracefully and exits with 0.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Relay {
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    database: DatabaseArguments,
    /// Outbox table, optionally with its schema; may be repeated [default: [[relay.outbox]] in the
    /// config file, or acemq_outbox]
    #[arg(
        long,
        value_name = "TABLE",
        value_delimiter = ',',
        env = "ACEMQ_RELAY_TABLES",
        hide_env_values = true,
        help_heading = "Database"
    )]
    table: Vec<String>,
    #[command(flatten)]
    settings: RelaySettings,
    /// Publish the waiting records and exit, with 1 if any are left
    #[arg(long, help_heading = "Relay")]
    once: bool,
    /// Keep retrying if the broker or a database is unreachable at startup; ignored with --once
    #[arg(long, env = "ACEMQ_RELAY_WAIT", hide_env_values = true, help_heading = "Relay", value_parser = clap::builder::FalseyValueParser::new())]
    wait: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq relay
  acemq relay --table acemq_outbox --table billing.acemq_outbox
  acemq relay --purge-age 7d --wait --json
  acemq relay --listen 0.0.0.0:9464
  acemq relay --once

To relay from several databases, list them in the config file:
  [[relay.outbox]]
  database-env = \"ORDERS_DATABASE_URL\"   # or database, database-file
  table = \"acemq_outbox\"                 # also: name, order";

impl Relay {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let log = Log::new(&context.output);
        let sources = self.sources(context)?;
        let wait = (self.wait || context.config.relay.wait) && !self.once;
        let settings = self.settings.or(&context.config);
        // Installed before connecting, so that the connections are counted from their first state.
        let listen = settings.listen.filter(|_| !self.once);
        let prometheus = listen.map(|_| Prometheus::install()).transpose()?;
        let opening = async {
            let mut outboxes = Vec::with_capacity(sources.len());
            for source in sources {
                outboxes.push(Outbox::open(source, &settings, wait, &log).await?);
            }
            Ok::<_, Failure>(outboxes)
        };
        let connecting = connect(&self.broker, &settings, wait, context, &log);
        // Connect concurrently, since both are mostly handshakes. If both fail, the database's
        // error is always the one reported.
        let (outboxes, client) = tokio::try_join!(opening, async { Ok(connecting.await) })?;
        let client = client?;
        let done = match self.once {
            true => once(&client, &outboxes, &settings, context, &log).await,
            false => {
                let served = listen.zip(prometheus);
                run_until_signal(&client, &outboxes, &settings, served, context, &log).await
            }
        };
        for outbox in outboxes {
            outbox.close().await;
        }
        done
    }

    /// The outboxes that flags and the environment name, or else those of the file.
    fn sources(&self, context: &Context) -> Result<Vec<Source>> {
        let listed = &context.config.relay.outbox;
        let mut names = Names::default();
        if self.database.is_given() || !self.table.is_empty() || listed.is_empty() {
            let address = self.database.address(context)?;
            let mut tables: Vec<_> =
                self.table.iter().map(|table| Some(TableName::from(table.clone()))).collect();
            if tables.is_empty() {
                tables.push(None);
            }
            let source = |table: Option<TableName>| {
                let name = names.of(None, table.as_ref());
                Source { name, address: address.clone(), table, order: None }
            };
            return Ok(tables.into_iter().map(source).collect());
        }
        let source = |outbox: &OutboxConfig| {
            let address = match outbox.address()? {
                Some(address) => address,
                None => self.database.address(context)?,
            };
            let table = outbox.table.clone();
            let name = names.of(outbox.name.as_deref(), table.as_ref());
            Ok(Source { name, address, table, order: outbox.order })
        };
        listed.iter().map(source).collect()
    }
}

async fn connect(
    broker: &BrokerArguments,
    relay: &RelaySettings,
    wait: bool,
    context: &Context,
    log: &Log,
) -> Result<Client> {
    let settings = || {
        let mut settings = broker.settings(context)?;
        if let Some(timeout) = relay.confirm_timeout {
            settings = settings.confirm_timeout(timeout);
        }
        if let Some(timeout) = relay.drain_timeout {
            settings = settings.drain_timeout(timeout);
        }
        Ok::<_, Failure>(settings)
    };
    match settings()?.await {
        Ok(client) => Ok(client),
        Err(error) if wait && error.is_transient() => {
            let text = format!("cannot be reached, will retry: {error}");
            log.event("broker", "unreachable", Tone::Bad, &text, json!({}));
            // Unlike a lazy client, this one keeps connecting while the outbox is empty.
            Ok(settings()?.wait_for_broker(Duration::ZERO).await?)
        }
        Err(error) => {
            let timed_out = error.kind() == ErrorKind::Timeout;
            let transient = error.is_transient();
            let failure = Failure::from(error);
            let failure = if timed_out { failure.exit_as(Exit::Unreachable) } else { failure };
            Err(match transient {
                true => failure.also("start the server, or keep retrying with --wait"),
                false => failure,
            })
        }
    }
}

/// Relays until a signal comes.
async fn run_until_signal(
    client: &Client,
    outboxes: &[Outbox],
    settings: &RelaySettings,
    served: Option<(SocketAddr, Prometheus)>,
    context: &Context,
    log: &Log,
) -> Result {
    let actuator = match served {
        Some((address, prometheus)) => Some(serve(client, address, prometheus, log).await?),
        None => None,
    };
    // Set up before the first claim, so that any later signal causes a graceful shutdown.
    context.interrupt.keep();
    let running = client.run_until_signal();
    let mut beside = JoinSet::new();
    beside.spawn(follow_broker(client.clone(), log.clone()));
    let mut relays = Vec::with_capacity(outboxes.len());
    for outbox in outboxes {
        let relay = outbox.relay(client, settings, log).start();
        beside.spawn(outbox::follow(outbox.name().to_owned(), relay.states(), log.clone()));
        beside.spawn(outbox.rotating());
        if let Some(age) = settings.purge_age {
            beside.spawn(outbox.purging(age, log));
        }
        relays.push(relay);
    }
    let ended = tokio::select! {
        ended = running => ended,
        () = context.interrupt.hung_up() => client.close().await,
    };
    beside.shutdown().await;
    // Last, so that the liveness probe succeeds while the relays drain.
    if let Some(actuator) = actuator {
        actuator.close().await;
    }
    for (outbox, relay) in outboxes.iter().zip(&relays) {
        let published = relay.published();
        let failed = relay.failed();
        let text = format!("stopped: {published} published, {failed} failed attempts");
        let more = json!({ "published": published, "failed_attempts": failed });
        log.event(outbox.name(), "stopped", Tone::Plain, &text, more);
    }
    ended.map_err(|error| match error.kind() {
        ErrorKind::Interrupted => Failure::from(error).exit_as(Exit::Interrupted),
        _ => Failure::from(error),
    })
}

/// Serves metrics, health and info.
async fn serve(
    client: &Client,
    address: SocketAddr,
    prometheus: Prometheus,
    log: &Log,
) -> Result<Actuator> {
    let actuator = Actuator::builder(client)
        .application("acemq relay", env!("CARGO_PKG_VERSION"))
        .metrics(prometheus)
        .serve_at(address)
        .await
        .map_err(|error| Failure::from(error).help("choose another address with --listen"))?;
    let address = actuator.address();
    let text = format!("serving /acemq-metrics, /acemq-health and /acemq-info at http://{address}");
    log.event("actuator", "serving", Tone::Plain, &text, json!({ "address": address }));
    Ok(actuator)
}

/// Logs the loss and recovery of the publishing connection.
async fn follow_broker(client: Client, log: Log) {
    let mut connection = client.publishing();
    let mut state = connection.current();
    loop {
        let emit = |event, tone, text: &str| log.event("broker", event, tone, text, json!({}));
        match &state {
            ConnectionState::Connected => emit("connected", Tone::Good, "connected"),
            ConnectionState::Blocked(reason) => {
                emit("blocked", Tone::Doubtful, &format!("has paused publishing: {reason}"));
            }
            ConnectionState::Recovering { attempt: 1, reason } => {
                emit("lost", Tone::Bad, &format!("connection lost: {reason}"));
            }
            ConnectionState::Closed => return,
            _ => {}
        }
        state = connection.changed().await;
    }
}

/// Publishes the backlog, for --once.
async fn once(
    client: &Client,
    outboxes: &[Outbox],
    settings: &RelaySettings,
    context: &Context,
    log: &Log,
) -> Result {
    context.interrupt.keep();
    let mut left = 0;
    for outbox in outboxes {
        let relay = outbox.relay(client, settings, log).build();
        // A batch in which every record failed publishes nothing, but more may follow.
        loop {
            let failed = relay.failed();
            let went_out = relay.drain_once().await;
            if context.interrupt.is_requested() {
                break;
            }
            match went_out {
                Ok(0) if relay.failed() == failed => break,
                Ok(_) => {}
                Err(error) => {
                    client.close().await.ok();
                    return Err(
                        Failure::from(error).help("unpublished records are kept; run it again")
                    );
                }
            }
        }
        relay.close().await?;
        if let Some(age) = settings.purge_age {
            outbox.purge(age, log).await?;
        }
        let pending = outbox.pending().await?;
        let published = relay.published();
        let text = format!("{published} published, {pending} left");
        let tone = if pending == 0 { Tone::Good } else { Tone::Doubtful };
        let more = json!({ "published": published, "left": pending });
        log.event(outbox.name(), "drained", tone, &text, more);
        left += pending;
    }
    client.close().await?;
    let are = if left == 1 { "record is" } else { "records are" };
    match left {
        _ if context.interrupt.is_requested() => Err(Failure::interrupted()),
        0 => Ok(()),
        _ => Err(Failure::new(Exit::Failed, format!("{left} {are} left in the outbox"))
            .help("see `acemq outbox stuck --failing`; another relay may have claimed some")),
    }
}
