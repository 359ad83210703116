//! `acemq console`: the on-call commands as a web application.
//!
//! Request handlers only read shared state and queue [`actions`]. The [`monitor`] and the [`worker`]
//! talk to the broker, so a browser that disconnects cannot interrupt an operation.
//!
//! While a server is unavailable, the pages say so and the console reconnects. Only wrong broker
//! credentials end it at startup, with exit code 4. A signal stops running actions and exits with
//! 0, or with 6 if that takes over a minute.
//!
//! Named queues limit the dead-letter pages and the history of actions, but not the databases. A
//! trace therefore still shows the depth of each queue that a record has reached.
//!
//! If queues are named, all others are refused, also as the target of a replay. So each partition
//! and `.failures` queue must be named too.

mod access;
mod actions;
mod app;
mod arguments;
mod audit;
mod brokers;
mod calls;
mod census;
mod decode;
mod demo;
mod history;
mod monitor;
mod pages;
mod proxy;
mod readings;
mod server;
mod shared;
mod snapshot;
mod stores;
mod worker;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use acemq::Client;
use serde_json::json;
use tokio::{net::TcpListener, time::timeout};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::arguments::Console;
use self::{
    access::Access,
    actions::Actions,
    app::App,
    audit::Audit,
    demo::Demo,
    history::{History, PastAction},
    monitor::Monitor,
    stores::Stores,
    worker::Worker,
};
use crate::{
    commands::trace::{self, Flags, Sources, Tables},
    context::Context,
    database::Database,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    rotation::Rotating,
};

/// How long the broker connection may take to close: one that an alarm has blocked never does.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for each statement of a search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

impl Console {
    pub(crate) async fn run(mut self, context: &Context) -> Result {
        if self.read_only && self.discard_dir.is_some() {
            return Err(Failure::usage("--discard-dir cannot be used with --read-only"));
        }
        let token = self.token_file.as_deref().map(access::read_token).transpose()?;
        let listener = TcpListener::bind(self.listen).await.map_err(|error| {
            Failure::usage(format!("serve the console at {}: {error}", self.listen))
                .help("choose a free port on a local address with --listen")
        })?;
        let access = Access::new(listener.local_addr()?, &self.allow_host, token)?;
        let demo = if self.demo { Some(Demo::start().await?) } else { None };
        let mut others = Vec::new();
        let mut rotating = Vec::new();
        let mut open = |address: Rotating| -> Result<Database> {
            let database = Database::unopened_at(&address)?;
            rotating.push(AbortOnDropHandle::new(tokio::spawn(database.clone().follow(address))));
            Ok(database)
        };
        let (mq, database) = match &demo {
            Some(demo) => {
                self.queue = demo::QUEUES.map(str::to_owned).into();
                self.audit_log.get_or_insert_with(|| demo.audit_log());
                (demo.mq.clone(), Some(demo.database()))
            }
            None => {
                let address = self.stores.address(context)?;
                let urls = &self.trace_database;
                let files = &self.trace_database_file;
                for address in trace::addresses("--trace-database", urls, files, context)? {
                    others.push(open(address)?);
                }
                let has_database = address.is_some() || !others.is_empty();
                if !has_database && self.registry.is_given() {
                    return Err(Failure::usage("--registry-table needs a database")
                        .help("set ACEMQ_DATABASE_URL to that of the registry"));
                }
                if !has_database && !self.inbox_table.is_empty() {
                    return Err(Failure::usage("--inbox-table needs a database")
                        .help("set ACEMQ_DATABASE_URL, or pass --trace-database"));
                }
                let database = address.map(open).transpose()?;
                (self.connect(context).await?, database)
            }
        };
        let served = self.serve(listener, access, &mq, database, others, context).await;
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

    fn history(&self, audit: &Audit, brokers: &[String], context: &Context) -> History {
        // A user's consoles share the default log, and must not offer another broker's messages.
        let is_ours = |action: &PastAction| {
            let queue = action.details.get("queue");
            let is_on_our_broker = action.broker.as_ref().is_some_and(|it| brokers.contains(it));
            (self.audit_log.is_some() || is_on_our_broker)
                && queue.is_none_or(|queue| app::is_watched(&self.queue, queue))
        };
        history::read(audit.path().as_ref(), is_ours).unwrap_or_else(|error| {
            context
                .output
                .warn(format!("earlier actions are not shown: read {}: {error}", audit.path()));
            History { is_cut: true, ..History::default() }
        })
    }

    fn sources(
        &self,
        own: Option<&Database>,
        others: Vec<Database>,
        context: &Context,
    ) -> Result<Sources> {
        let tables = Tables {
            outboxes: &self.stores.outbox_table,
            inboxes: &self.inbox_table,
            sagas: &self.stores.saga_table,
            max_attempts: self.stores.max_attempts(context),
        };
        let flags = Flags {
            is_broker_given: self.broker.is_given(),
            is_database_given: own.is_none() || self.stores.database.is_given(),
        };
        let databases = own.cloned().into_iter().chain(others).collect();
        Sources::new(databases, &tables, SEARCH_TIMEOUT, flags, context)
    }

    async fn serve(
        &self,
        listener: TcpListener,
        access: Access,
        mq: &Client,
        database: Option<Database>,
        others: Vec<Database>,
        context: &Context,
    ) -> Result {
        let address = listener.local_addr()?;
        let (actions, orders) = Actions::new();
        let audit = (!self.read_only).then(|| Audit::open(self.audit_log.clone())).transpose()?;
        let mut brokers = Vec::from_iter(mq.consuming().address());
        if !self.demo {
            brokers.extend(brokers::configured(&self.broker, context)?);
        }
        let app = Arc::new(App {
            access,
            proxy: self.proxy.clone(),
            discard_dir: self.discard_dir.clone().or_else(|| audit.as_ref()?.folder()),
            history: audit
                .as_ref()
                .map(|audit| self.history(audit, &brokers, context))
                .unwrap_or_default(),
            audit,
            first_broker: brokers.into_iter().next().unwrap_or_default(),
            sources: self.sources(database.as_ref(), others, context)?,
            queues: self.queue.clone(),
            management: Err("the management API is not connected".to_owned()).into(),
            stores: database
                .map(|database| Stores::new(database, &self.stores, context))
                .transpose()?,
            registry: self.registry.clone(),
            is_demo: self.demo,
            mq: mq.clone(),
            actions,
            readings: Default::default(),
            snapshots: Default::default(),
            delay_queue_reader: Default::default(),
            changed: Default::default(),
        });
        // An invalid table name fails here, and not at each read.
        app.registry()?;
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
    let output = &context.output;
    let url = app.access.url(app.proxy.prefix());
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
    output.note(match app.access.is_token_generated {
        true => "open this URL in a browser; its token grants access until the console stops",
        false => "open this URL in a browser, and enter the token from --token-file",
    });
    output.note(
        audit_log.map_or_else(|| "read-only".to_owned(), |path| format!("audit log: {path}")),
    );
    Ok(())
}
