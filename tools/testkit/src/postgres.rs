//! Private PostgreSQL servers.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use sqlx::{Connection as _, PgConnection};
use tokio::time::{Instant, sleep};

use crate::broker::faketime;
use crate::ports::Port;
use crate::process::{Process, server_command};
use crate::shared::missing;

/// Generous, for a machine whose cores are all compiling.
const START: Duration = Duration::from_secs(60);
const STOP: Duration = Duration::from_secs(30);

/// A private PostgreSQL server, which a test may stop, kill or pause. Dropping it stops the server
/// and deletes its data.
#[derive(Debug)]
pub struct OwnPostgres {
    programs: PathBuf,
    process: Process,
    port: Port,
}

impl OwnPostgres {
    /// Starts a server with an empty database.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn start() -> Self {
        Self::new().with_empty_database().await
    }

    /// Like [`start`](Self::start), with a clock that [`set_clock`](Self::set_clock) can step.
    ///
    /// # Panics
    ///
    /// When it does not start, or it or libfaketime is not installed.
    pub async fn start_with_own_clock() -> Self {
        let server = Self::new();
        server.set_clock(0);
        server.with_empty_database().await
    }

    /// Sets the clock of a server from [`start_with_own_clock`](Self::start_with_own_clock) this many
    /// seconds ahead of the system's.
    ///
    /// # Panics
    ///
    /// When the server's folder cannot be written.
    pub fn set_clock(&self, offset: i32) {
        // The server reads the file at any moment, so it must never be half written.
        let draft = self.clock().with_extension("new");
        std::fs::write(&draft, format!("{offset:+}")).expect("write a clock's offset");
        std::fs::rename(draft, self.clock()).expect("replace a clock's offset");
    }

    fn new() -> Self {
        let Some(programs) = programs() else {
            missing("an installed PostgreSQL", "install the package postgresql");
        };
        Self { programs, process: Process::new(), port: Port::lease() }
    }

    async fn with_empty_database(mut self) -> Self {
        let initdb = ["--auth=trust", "--encoding=UTF8", "--locale=C", "--username=acemq_test"];
        self.initialise("initdb", &initdb).await;
        self
    }

    /// Starts a streaming standby of this server. `SELECT pg_promote()` promotes it.
    ///
    /// # Panics
    ///
    /// When it does not start.
    pub async fn standby(&self) -> Self {
        let programs = self.programs.clone();
        let mut standby = Self { programs, process: Process::new(), port: Port::lease() };
        let backup = ["--write-recovery-conf", "--checkpoint=fast", "--dbname", &self.url()];
        standby.initialise("pg_basebackup", &backup).await;
        standby
    }

    /// The URL of a superuser.
    pub fn url(&self) -> String {
        format!("postgres://acemq_test@127.0.0.1:{}/postgres", self.port.number())
    }

    /// Creates a second superuser, whose password the server checks, and returns its URL. It
    /// restarts the server.
    ///
    /// # Panics
    ///
    /// When the user exists, or the server does not start.
    pub async fn add_user(&mut self, name: &str, password: &str) -> String {
        let path = self.data().join("pg_hba.conf");
        let rules = std::fs::read_to_string(&path).expect("read pg_hba.conf");
        // Unlike SCRAM, this method is quick in a debug build of the client.
        let rules = format!("host all {name} 127.0.0.1/32 password\n{rules}");
        std::fs::write(path, rules).expect("write pg_hba.conf");
        self.restart().await;
        let mut connection = PgConnection::connect(&self.url()).await.expect("connect");
        let create = format!("CREATE USER {name} SUPERUSER PASSWORD '{password}'");
        let create = sqlx::raw_sql(sqlx::AssertSqlSafe(create));
        create.execute(&mut connection).await.expect("create a user");
        self.url().replace("acemq_test@", &format!("{name}:{password}@"))
    }

    /// Shuts the server down and closes its sessions, keeping its data and port.
    ///
    /// # Panics
    ///
    /// When the server does not exit, or was not running.
    pub async fn stop(&mut self) {
        self.process.stop(Signal::INT, STOP).await;
    }

    /// Restarts the server with the same port and data. A running server is shut down first.
    ///
    /// # Panics
    ///
    /// When it does not start.
    pub async fn restart(&mut self) {
        if self.process.is_running() {
            self.stop().await;
        }
        self.run().await;
    }

    /// Sends `SIGKILL`, keeping the data and port. Open sessions are separate processes, and exit
    /// shortly afterwards.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends `SIGSTOP`, so new connections hang. Open sessions are separate processes, and keep
    /// working.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Resumes the server after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.process.resume();
    }

    /// Creates the data directory with a program, and starts the server.
    async fn initialise(&mut self, program: &str, arguments: &[&str]) {
        let mut command = self.command(program);
        command.args(arguments).args(["--no-sync", "--pgdata"]).arg(self.data());
        let output = tokio::process::Command::from(command).output().await.expect("run a program");
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
        self.run().await;
    }

    async fn run(&mut self) {
        let end = Instant::now() + START;
        loop {
            if !self.process.is_running() {
                // After a kill, the server refuses to start until the old sessions have exited, so
                // this may take several attempts.
                self.process.kill();
                let mut command = self.command("postgres");
                command.arg("-D").arg(self.data());
                command.args(["-p", &self.port.number().to_string()]);
                for setting in [
                    "listen_addresses=127.0.0.1",
                    "unix_socket_directories=",
                    "shared_buffers=32MB",
                    // The data need not survive the machine, only the process.
                    "fsync=off",
                ] {
                    command.args(["-c", setting]);
                }
                if self.clock().exists() {
                    command
                        .env("LD_PRELOAD", faketime())
                        .env("FAKETIME_TIMESTAMP_FILE", self.clock())
                        .env("FAKETIME_NO_CACHE", "1")
                        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
                }
                self.process.start(&mut command);
            }
            if let Ok(connection) = PgConnection::connect(&self.url()).await {
                connection.close().await.ok();
                return;
            }
            assert!(Instant::now() < end, "PostgreSQL did not start:\n{}", self.process.output());
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn data(&self) -> PathBuf {
        self.process.home().join("data")
    }

    /// The file from which libfaketime reads the clock's offset.
    fn clock(&self) -> PathBuf {
        self.process.home().join("clock")
    }

    fn command(&self, program: &str) -> Command {
        let mut command = server_command(self.programs.join(program));
        run_unprivileged(&mut command, self.process.home());
        command
    }
}

impl Drop for OwnPostgres {
    fn drop(&mut self) {
        // Unlike SIGKILL, SIGQUIT also stops the sessions before their directory is deleted.
        if self.process.is_running() {
            self.process.resume();
            self.process.signal(Signal::QUIT);
            let end = std::time::Instant::now() + Duration::from_secs(3);
            while self.process.is_running() && std::time::Instant::now() < end {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}

/// Runs a command in `home`, and as the user `postgres` if we are root, which it refuses to be.
pub(crate) fn run_unprivileged(command: &mut Command, home: &Path) {
    command.current_dir(home);
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let number = |option: &str| {
        let output = Command::new("id").args([option, "postgres"]).output().expect("run id");
        String::from_utf8_lossy(&output.stdout).trim().parse().expect("the user postgres exists")
    };
    let (user, group) = (number("-u"), number("-g"));
    chown(home, Some(user), Some(group)).expect("give a folder away");
    command.uid(user).gid(group);
}

/// The folder of `initdb` and `postgres`: Debian's with the highest version, else one
/// on the path.
fn programs() -> Option<PathBuf> {
    let debian = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let highest = debian
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok())
        .max()
        .map(|version| PathBuf::from(format!("/usr/lib/postgresql/{version}/bin")));
    let path = std::env::var_os("PATH").unwrap_or_default();
    highest.into_iter().chain(std::env::split_paths(&path)).find(|folder| has_programs(folder))
}

fn has_programs(folder: &Path) -> bool {
    ["initdb", "postgres"].iter().all(|program| folder.join(program).is_file())
}
