//! The broker and the database: shared servers, or private ones that can be restarted.

use anyhow::{Result, ensure};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, OwnPostgres};

use crate::{
    chaos::{self, Cluster},
    run_log::RunLog,
    scenario::Scenario,
};

pub(crate) struct Servers {
    pub(crate) broker: Server<OwnBroker>,
    pub(crate) database: Server<OwnPostgres>,
    /// With a cluster, `broker` is the URL of its first node.
    pub(crate) cluster: Option<Cluster>,
}

/// A private server, or the URL of a shared one.
pub(crate) enum Server<S> {
    Own(Box<S>),
    Shared(String),
}

impl Servers {
    /// Starts the private servers.
    pub(crate) async fn start(
        scenario: Scenario,
        broker: &str,
        database: &str,
        run_log: &RunLog,
    ) -> Result<Self> {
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
        ensure!(
            scenario != Scenario::Nodes || (version.is_some() && database == "own"),
            "this scenario has a private network; it needs --database own, and --broker own or own4"
        );
        let mut cluster = None;
        let broker = match version {
            Some((_, version)) if scenario == Scenario::Nodes => {
                chaos::prepare_sandbox().await?;
                let nodes = Cluster::start(3, version == BrokerVersion::V4).await?;
                Server::Shared(cluster.insert(nodes).url())
            }
            Some((_, version)) => {
                let options = BrokerOptions { version, ..BrokerOptions::default() };
                let own = OwnBroker::start_with(options).await;
                Server::Own(Box::new(own))
            }
            None => Server::Shared(broker.to_owned()),
        };
        let database = match database {
            "own" => {
                let own = OwnPostgres::start().await;
                Server::Own(Box::new(own))
            }
            "sqlite" => {
                let file = run_log.folder().join("crash.db");
                Server::Shared(format!("sqlite://{}?mode=rwc", file.display()))
            }
            url => Server::Shared(url.to_owned()),
        };
        Ok(Self { broker, database, cluster })
    }

    pub(crate) fn broker_url(&self) -> String {
        match &self.broker {
            Server::Own(own) => own.url(),
            Server::Shared(url) => url.clone(),
        }
    }

    pub(crate) fn broker_urls_for_workers(&self) -> String {
        self.cluster.as_ref().map_or_else(|| self.broker_url(), Cluster::urls_for_workers)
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
            Server::Shared(_) => self.cluster.iter().try_for_each(|it| it.keep_logs(run_log)),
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
