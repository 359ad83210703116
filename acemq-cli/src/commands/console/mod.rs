//! `acemq console`: the on-call commands as a web application.
//!
//! Request handlers only read shared state and queue [`actions`]. The [`monitor`] and the [`worker`]
//! talk to the broker, so a browser that disconnects cannot interrupt an operation.

mod access;
mod actions;
mod app;
mod audit;
mod decode;
mod demo;
mod monitor;
mod pages;
mod readings;
mod server;
mod shared;
mod snapshot;
mod stores;
mod worker;

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use acemq::Client;
use clap::{Args, builder::NonEmptyStringValueParser};
use serde_json::json;
use tokio::{net::TcpListener, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use self::{
    access::Access, actions::Actions, app::App, audit::Audit, demo::Demo, monitor::Monitor,
    stores::Stores, worker::Worker,
};
use super::doctor;
use crate::{
    connect::BrokerArguments,
    context::Context,
    database::Database,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    management::ManagementArguments,
};

/// How long the broker connection may take to close: one that an alarm has blocked never does.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Serve a web console for dead letters, the outbox and sagas
///
/// Prints a URL with a new access token. Every change is previewed, confirmed and written to an
/// audit log. Ctrl-C stops running actions cleanly.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
// The demo must not reach a real broker through ACEMQ_MANAGEMENT_URL.
#[command(mut_arg("no_management", |flag| flag.default_value_if("demo", "true", "true")))]
pub(crate) struct Console {
    /// Queues to watch, with their .dlq and .parked [default: all, which needs the management API]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Vec<String>,
    /// Port on 127.0.0.1, or IP:PORT; port 0 picks a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8672", value_parser = address)]
    listen: SocketAddr,
    /// Also accept this name in the Host header; may be repeated
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    allow_host: Vec<String>,
    /// Refuse every action
    #[arg(long)]
    read_only: bool,
    /// Append actions to this file [default: ~/.local/state/acemq/console-audit.jsonl]
    #[arg(long, value_name = "FILE", conflicts_with = "read_only")]
    audit_log: Option<PathBuf>,
    /// Save discarded messages in this directory [default: that of the audit log]
    #[arg(long, value_name = "DIR")]
    discard_dir: Option<PathBuf>,
    /// Run a sample system on an in-memory broker and SQLite
    #[arg(long, conflicts_with_all = NOT_IN_DEMO)]
    demo: bool,
    /// Time between samples of queue depths and the outbox [default: 5s; 1s with --demo]
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    refresh: Option<Duration>,
    /// Maximum number of dead letters to index per queue
    #[arg(long, value_name = "NUMBER", default_value = "100000", value_parser = clap::value_parser!(u64).range(1..))]
    index_limit: u64,
    /// Read even if messages may be lost (quorum queue with a delivery limit, auto-delete queue)
    #[arg(long, conflicts_with = "read_only")]
    force: bool,
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
    #[command(flatten)]
    stores: doctor::Stores,
}

const NOT_IN_DEMO: [&str; 8] = [
    "queue",
    "url",
    "url_file",
    "management",
    "database",
    "database_file",
    "outbox_table",
    "saga_table",
];

const EXAMPLES: &str = "\
Examples:
  acemq console --demo
  acemq console
  acemq console orders invoices --read-only --listen 9000";

impl Console {
    pub(crate) async fn run(mut self, context: &Context) -> Result {
        if self.read_only && self.discard_dir.is_some() {
            return Err(Failure::usage("--discard-dir cannot be used with --read-only"));
        }
        let listener = TcpListener::bind(self.listen).await.map_err(|error| {
            Failure::usage(format!("serve the console at {}: {error}", self.listen))
                .help("choose a free port on a local address with --listen")
        })?;
        let demo = if self.demo { Some(Demo::start().await?) } else { None };
        let (mq, database) = match &demo {
            Some(demo) => {
                self.queue = demo::QUEUES.map(str::to_owned).into();
                self.audit_log.get_or_insert_with(|| demo.audit_log());
                (demo.mq.clone(), Some(demo.database()))
            }
            None => {
                let address = self.stores.address(context)?;
                let database = address.as_ref().map(Database::unopened_at).transpose()?;
                (self.connect(context).await?, database)
            }
        };
        let served = self.serve(listener, &mq, database, context).await;
        // Every action has settled its messages, unless `served` is an error.
        timeout(CLOSE_TIMEOUT, mq.close()).await.ok();
        served
    }

    /// Wrong settings fail at once. An unreachable broker does not: the console shows the outage.
    async fn connect(&self, context: &Context) -> Result<Client> {
        match self.broker.connect(context).await {
            Err(failure) if failure.exit() == Exit::Unreachable => {
                context.output.warn(format!("{}; retrying in the background", failure.text()));
                Ok(self.broker.settings(context)?.lazy()?)
            }
            connected => connected,
        }
    }

    async fn serve(
        &self,
        listener: TcpListener,
        mq: &Client,
        database: Option<Database>,
        context: &Context,
    ) -> Result {
        let address = listener.local_addr()?;
        let (actions, orders) = Actions::new();
        let audit = (!self.read_only).then(|| Audit::open(self.audit_log.clone())).transpose()?;
        let app = Arc::new(App {
            access: Access::new(address, &self.allow_host)?,
            discard_dir: self.discard_dir.clone().or_else(|| audit.as_ref()?.folder()),
            audit,
            stores: database.map(|it| Stores::new(it, &self.stores, context)).transpose()?,
            is_demo: self.demo,
            mq: mq.clone(),
            actions,
            readings: Default::default(),
            snapshots: Default::default(),
            changed: Default::default(),
        });
        let router = pages::router(Arc::clone(&app));
        let _server = AbortOnDropHandle::new(tokio::spawn(server::serve(listener, router)));
        context.interrupt.keep();
        ignore_broken_pipe(announce(&app, address, context))?;
        let monitor = Monitor { app: &app, arguments: self, context };
        let worker = Worker { app: &app, arguments: self, context };
        tokio::select! {
            ended = worker.run(orders) => ended,
            () = monitor.run() => Ok(()),
        }
    }
}

fn announce(app: &App, address: SocketAddr, context: &Context) -> Result {
    let (output, url) = (&context.output, app.access.url());
    if !address.ip().is_loopback() {
        output.warn(format!(
            "{address} is reachable from other machines without TLS; use an SSH tunnel or a TLS proxy"
        ));
    }
    let audit_log = app.audit.as_ref().map(Audit::path);
    if output.is_json() {
        return output.object(&json!({ "url": url, "audit_log": audit_log }));
    }
    output.line(&url)?;
    output.note("open this URL in a browser; its token grants access until the console stops");
    output.note(audit_log.map_or_else(|| "read-only".to_owned(), |it| format!("audit log: {it}")));
    Ok(())
}

fn address(text: &str) -> std::result::Result<SocketAddr, &'static str> {
    let on_loopback = text.parse().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    on_loopback.or_else(|_| text.parse()).map_err(|_| "expected PORT or IP:PORT")
}

fn interval(text: &str) -> std::result::Result<Duration, String> {
    let interval = crate::duration::parse(text)?;
    if interval < Duration::from_millis(100) {
        return Err("must be at least 100ms".to_owned());
    }
    Ok(interval)
}
