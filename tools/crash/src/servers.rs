//! The broker and the database: shared servers, or private ones that can be restarted.

use anyhow::{Result, ensure};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, OwnPostgres};

use crate::{run_log::RunLog, scenario::Scenario};

pub(crate) struct Servers {
    pub(crate) broker: Server<OwnBroker>,
    pub(crate) database: Server<OwnPostgres>,
}

/// A private server, or the URL of a shared one.
pub(crate) enum Server<S> {
    Own(Box<S>),
    Shared(String),
}

impl Servers {
    /// Starts the private servers. Returns `None`, after printing the reason, if one is not
    /// installed.
    pub(crate) async fn start(
        scenario: Scenario,
        broker: &str,
        database: &str,
        run_log: &RunLog,
    ) -> Result<Option<Self>> {
        let versions = [("own", BrokerVersion::V3), ("own4", BrokerVersion::V4)];
        let version = versions.into_iter().find(|(name, _)| *name == broker);
        ensure!(
            scenario != Scenario::Broker || version.is_some(),
            "this scenario kills the broker; it needs --broker own or --broker own4"
        );
        ensure!(
            scenario != Scenario::Database || database == "own",
            "this scenario kills the database; it needs --database own"
        );
        let broker = match version {
            Some((_, version)) => {
                let options = BrokerOptions { version, ..BrokerOptions::default() };
                let Some(own) = OwnBroker::start_with(options).await else { return Ok(None) };
                Server::Own(Box::new(own))
            }
            None => Server::Shared(broker.to_owned()),
        };
        let database = match database {
            "own" => {
                let Some(own) = OwnPostgres::start().await else { return Ok(None) };
                Server::Own(Box::new(own))
            }
            "sqlite" => {
                let file = run_log.folder().join("crash.db");
                Server::Shared(format!("sqlite://{}?mode=rwc", file.display()))
            }
            url => Server::Shared(url.to_owned()),
        };
        Ok(Some(Self { broker, database }))
    }

    pub(crate) fn broker_url(&self) -> String {
        match &self.broker {
            Server::Own(own) => own.url(),
            Server::Shared(url) => url.clone(),
        }
    }

    pub(crate) fn database_url(&self) -> String {
        match &self.database {
            Server::Own(own) => own.url(),
            Server::Shared(url) => url.clone(),
        }
    }
}

impl Servers {
    /// Saves a private broker's log, which is deleted with the broker.
    pub(crate) fn keep_logs(&self, run_log: &RunLog) -> Result<()> {
        match &self.broker {
            Server::Own(own) => run_log.keep("rabbitmq.log", [own.log()]),
            Server::Shared(_) => Ok(()),
        }
    }
}

/// A server that can be killed, stopped and restarted.
pub(crate) trait Restarts {
    const NAME: &'static str;
    fn kill(&mut self);
    fn stop(&mut self) -> impl Future<Output = ()>;
    fn restart(&mut self) -> impl Future<Output = ()>;
}

impl Restarts for OwnBroker {
    const NAME: &'static str = "broker";

    fn kill(&mut self) {
        Self::kill(self);
    }

    async fn stop(&mut self) {
        Self::stop(self).await;
    }

    async fn restart(&mut self) {
        Self::restart(self).await;
    }
}

impl Restarts for OwnPostgres {
    const NAME: &'static str = "database";

    fn kill(&mut self) {
        Self::kill(self);
    }

    async fn stop(&mut self) {
        Self::stop(self).await;
    }

    async fn restart(&mut self) {
        Self::restart(self).await;
    }
}
