//! The run's PostgreSQL server, the workers' proxy to it, and their faults.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::{Connection as _, PgConnection};
use testkit::{Direction, OwnPostgres, Proxy};
use tokio::time::sleep;

use super::{
    disk,
    plan::{Fault, Step},
    sandbox::TEMPORARY,
};

/// Every other session also ends, as at a pool's `max_lifetime`, so that the pools need new ones.
const ROTATE_PASSWORD: &str = "BEGIN; ALTER USER shop PASSWORD 'rotated'; COMMIT;
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop' AND pid % 2 = 0";
const RESTORE_PASSWORD: &str = "ALTER USER shop PASSWORD 'shop'";

pub(super) struct Database {
    server: OwnPostgres,
    line: Proxy,
    /// The URL of the workers' user, without the proxy.
    workers_url: String,
}

impl Database {
    pub(super) async fn start() -> Result<Self> {
        let mut server = OwnPostgres::start().await;
        // The workers' pools exceed the default of 100 when a fault leaves them a backlog.
        let mut connection = PgConnection::connect(&server.url()).await?;
        sqlx::raw_sql("ALTER SYSTEM SET max_connections = 300").execute(&mut connection).await?;
        connection.close().await?;
        // Its restart also applies that setting.
        let workers_url = server.add_user("shop", "shop").await;
        Ok(Self { line: Proxy::in_front_of(&server.url()).await, server, workers_url })
    }

    pub(super) fn url(&self) -> String {
        self.server.url()
    }

    pub(super) fn url_for_workers(&self) -> String {
        self.line.url_for(&self.workers_url)
    }

    /// Injects the fault and reverts it. Returns the target's name.
    pub(super) async fn inject(&mut self, step: Step) -> Result<String> {
        match step.fault {
            Fault::DatabaseKill => {
                let processes = self.processes().await?;
                self.server.kill();
                signal(&processes, Signal::KILL);
                sleep(step.lasts).await;
                self.server.restart().await;
            }
            Fault::DatabaseRestart => {
                self.server.stop().await;
                sleep(step.lasts).await;
                self.server.restart().await;
            }
            Fault::DatabasePause => {
                let processes = self.processes().await?;
                self.server.pause();
                signal(&processes, Signal::STOP);
                sleep(step.lasts).await;
                signal(&processes, Signal::CONT);
                self.server.resume();
            }
            Fault::DatabaseCut => {
                self.line.cut().await;
                sleep(step.lasts).await;
                self.line.restore().await;
            }
            Fault::DatabaseMute => {
                self.line.lose(Direction::ToClient);
                sleep(step.lasts).await;
                self.line.restore().await;
                self.line.reset();
            }
            Fault::DatabaseDisk => {
                disk::fill(Path::new(TEMPORARY)).await?;
                sleep(step.lasts).await;
                disk::free(Path::new(TEMPORARY)).await?;
                // PostgreSQL exits if it cannot write its write-ahead log.
                if self.processes().await.is_err() {
                    self.server.restart().await;
                }
            }
            Fault::DatabasePassword => {
                let mut connection = PgConnection::connect(&self.url()).await?;
                sqlx::raw_sql(ROTATE_PASSWORD).execute(&mut connection).await?;
                let login = PgConnection::connect(&self.workers_url).await;
                ensure!(login.is_err(), "the database still accepts the old password");
                sleep(step.lasts).await;
                sqlx::raw_sql(RESTORE_PASSWORD).execute(&mut connection).await?;
            }
            other => bail!("{} is no fault of the database", other.name()),
        }
        Ok("the database".to_owned())
    }

    /// Returns the process ids of the server's sessions and background workers.
    async fn processes(&self) -> Result<Vec<i32>> {
        let mut connection = PgConnection::connect(&self.url()).await?;
        let query = sqlx::query_scalar("SELECT pid FROM pg_stat_activity");
        Ok(query.fetch_all(&mut connection).await?)
    }
}

fn signal(processes: &[i32], signal: Signal) {
    for id in processes.iter().copied().filter_map(Pid::from_raw) {
        // A session may have ended since.
        let _ = kill_process(id, signal);
    }
}
