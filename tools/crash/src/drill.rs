//! The scripted scenarios, which ordered consumers must get through without an operator.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result};
use tokio::time::sleep;

use crate::{
    chaos::Cluster,
    fleet::Fleet,
    ledger::{self, Event},
    role::Role,
    run_log::RunLog,
    scenario::Scenario,
    switch::Switch,
    tables::{Row, Table, Tables},
};

const REPLICAS: usize = 3;
/// More than RabbitMQ 4's default delivery limit.
const RESTARTS: usize = 25;
const OUTAGE: Duration = Duration::from_secs(10);
/// The effects that show progress. That is more than the queues hold, so the relays work too.
const PROGRESS: usize = 500;

pub(crate) struct Drill<'a, 'log> {
    pub(crate) fleet: &'a mut Fleet<'log>,
    pub(crate) tables: &'a dyn Tables,
    pub(crate) run_log: &'a RunLog,
}

impl Drill<'_, '_> {
    /// Scales from one consumer to three, then runs the scenario's script. Returns how many of the
    /// three shared the work.
    pub(crate) async fn run(
        mut self,
        scenario: Scenario,
        cluster: Option<&mut Cluster>,
    ) -> Result<usize> {
        self.fleet.start(Role::Consumer, 1, false)?;
        self.progress("with one consumer").await?;
        for slot in 2..=REPLICAS {
            self.fleet.start(Role::Consumer, slot, false)?;
        }
        self.progress("while consumers join").await?;
        let sharing = self.progress("with three consumers").await?;
        match scenario {
            Scenario::Scaling => self.fleet.close_at(Role::Consumer, 1).await?,
            Scenario::FailingKey => self.restart_beside_failing_key().await?,
            Scenario::Outage => self.interrupt_dependency().await?,
            _ => self.kill_each_node(cluster.context("the scenario has no script")?).await?,
        }
        self.progress("after the script").await?;
        Ok(sharing)
    }

    /// Restarts the consumer that holds the failing message, so that each restart redelivers it.
    async fn restart_beside_failing_key(&mut self) -> Result<()> {
        Switch::FailingKey.set(true, self.run_log)?;
        for restart in 0..RESTARTS {
            let slot = self.failing_consumer().await?;
            if restart.is_multiple_of(2) {
                self.fleet.close_at(Role::Consumer, slot).await?;
            } else {
                self.fleet.kill(self.fleet.index_of(Role::Consumer, slot)?).await?;
            }
            self.fleet.start(Role::Consumer, slot, false)?;
        }
        self.failing_consumer().await?;
        Switch::FailingKey.set(false, self.run_log)
    }

    async fn interrupt_dependency(&mut self) -> Result<()> {
        Switch::Outage.set(true, self.run_log)?;
        self.failing_consumer().await?;
        sleep(OUTAGE).await;
        Switch::Outage.set(false, self.run_log)
    }

    /// Killing each in turn hits every queue's leader and every worker's connection.
    async fn kill_each_node(&mut self, cluster: &mut Cluster) -> Result<()> {
        for (number, node) in (1..).zip(cluster.nodes()) {
            self.run_log.record(format_args!("kill -9 of node {number}"))?;
            node.kill();
            self.progress(&format!("without node {number}")).await?;
            node.restart().await;
            self.progress(&format!("after node {number} has restarted")).await?;
        }
        Ok(())
    }

    /// Waits until a running consumer's handler has failed, and returns its slot.
    async fn failing_consumer(&mut self) -> Result<usize> {
        let (running, run_log) = (self.fleet.running(Role::Consumer), self.run_log);
        let find = async || {
            for (slot, process) in &running {
                let lines = ledger::read(&run_log.ledger_of(process))?;
                if lines.iter().any(|line| line.event == Event::Unavailable) {
                    return Ok(Some(*slot));
                }
            }
            Ok(None)
        };
        self.fleet.wait_for("a failing handler", find).await
    }

    /// Waits for new effects, and returns the number of consumers that applied them.
    async fn progress(&mut self, when: &str) -> Result<usize> {
        let tables = self.tables;
        let before: BTreeSet<Row> = tables.rows(Table::Effects).await?.into_iter().collect();
        let consumers = async || {
            let mut new = tables.rows(Table::Effects).await?;
            new.retain(|effect| !before.contains(effect));
            let consumers: BTreeSet<&String> = new.iter().map(|effect| &effect[1]).collect();
            Ok((new.len() >= PROGRESS).then_some(consumers.len()))
        };
        self.fleet.wait_for(&format!("progress {when}"), consumers).await
    }
}
