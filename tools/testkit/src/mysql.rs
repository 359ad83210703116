//! Private and shared MySQL servers.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::ports::Port;
use crate::process::{Process, server_command};
use crate::run::SharedServer;
use crate::shared::{missing, variable};

/// Generous, for a machine whose cores are all compiling.
const START: Duration = Duration::from_secs(120);

const MARIADBD: &str = "/usr/sbin/mariadbd";

/// The same user and database as on the shared MariaDB.
const SETUP: &str = "CREATE DATABASE acemq_test;
CREATE USER acemq_test IDENTIFIED BY 'acemq_test';
GRANT ALL ON `acemq\\_test%`.* TO acemq_test;
";

/// `ACEMQ_TEST_MYSQL_URL`, or else a MySQL that the tests of this run share, or `None` if the test
/// is skipped. Its user may create databases named `acemq_test…`.
///
/// # Panics
///
/// When it does not start, or is missing.
pub fn mysql_url() -> String {
    let start = |root: PathBuf| {
        let mut shared = SharedServer::lock("mysql");
        shared.address().unwrap_or_else(|| {
            let server = OwnMySql::run(&root);
            let url = server.url();
            shared.keep(server.process, url)
        })
    };
    variable("ACEMQ_TEST_MYSQL_URL")
        .or_else(|| root().map(start))
        .unwrap_or_else(|| missing("MySQL", "set ACEMQ_TEST_MYSQL_URL or ACEMQ_TEST_MYSQL_ROOT"))
}

/// A private MySQL server. Dropping it kills the server and deletes its data.
#[derive(Debug)]
pub struct OwnMySql {
    process: Process,
    port: Port,
}

impl OwnMySql {
    /// Starts a server. Blocks for a few seconds.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub fn start() -> Self {
        root()
            .map(|root| Self::run(&root))
            .unwrap_or_else(|| missing("an installed MySQL", "set ACEMQ_TEST_MYSQL_ROOT"))
    }

    /// Starts the system's MariaDB instead of MySQL. Blocks for a few seconds.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub fn start_mariadb() -> Self {
        if !Path::new(MARIADBD).is_file() {
            missing("an installed MariaDB", "install the package mariadb-server");
        }
        let process = Process::new();
        let data = process.home().join("data");
        let mut install = on_data(Path::new("mariadb-install-db"), &data);
        succeed(install.args(["--auth-root-authentication-method=normal", "--skip-test-db"]));
        Self::serve(process, on_data(Path::new(MARIADBD), &data))
    }

    /// The database `acemq_test`, as the user of that name.
    pub fn url(&self) -> String {
        format!("mysql://acemq_test:acemq_test@127.0.0.1:{}/acemq_test", self.port.number())
    }

    /// The same database as a user who may do everything.
    pub fn root_url(&self) -> String {
        format!("mysql://root@127.0.0.1:{}/acemq_test", self.port.number())
    }

    fn run(root: &Path) -> Self {
        let process = Process::new();
        let home = process.home().to_owned();
        succeed(Command::new("cp").arg("-R").arg(initial_data(root)).arg(home.join("data")));
        let mut command = mysqld(root, &home.join("data"));
        // Oracle's default, which conda-forge's build changes.
        command.args(["--character-set-server=utf8mb4", "--collation-server=utf8mb4_0900_ai_ci"]);
        command.arg("--mysqlx=OFF");
        // The data need not survive the machine.
        command.args(["--sync-binlog=0", "--innodb-flush-method=nosync"]);
        command.arg("--innodb-redo-log-capacity=32M");
        // As on MariaDB: a test fills a packet.
        command.arg("--max-allowed-packet=16M");
        Self::serve(process, command)
    }

    /// Runs the server on a free port, and waits for its setup.
    fn serve(mut process: Process, mut command: Command) -> Self {
        let port = Port::lease();
        let home = process.home();
        fs::write(home.join("setup.sql"), SETUP).expect("write the setup of MySQL");
        command.arg("--bind-address=127.0.0.1");
        command.arg(format!("--port={}", port.number()));
        command.arg(format!("--socket={}/socket", home.display()));
        command.arg(format!("--init-file={}/setup.sql", home.display()));
        process.start(&mut command);
        let end = Instant::now() + START;
        // It listens early, but sends its handshake only after the setup.
        let greeting = || {
            let mut stream = TcpStream::connect(("127.0.0.1", port.number()))?;
            stream.set_read_timeout(Some(START))?;
            stream.read_exact(&mut [0])
        };
        while greeting().is_err() {
            let is_starting = process.is_running() && Instant::now() < end;
            assert!(is_starting, "MySQL did not start:\n{}", process.output());
            std::thread::sleep(Duration::from_millis(50));
        }
        Self { process, port }
    }
}

fn root() -> Option<PathBuf> {
    variable("ACEMQ_TEST_MYSQL_ROOT").map(PathBuf::from)
}

/// An initialized data directory. It is kept with the installation, because it is slow to make.
fn initial_data(root: &Path) -> PathBuf {
    let data = root.join("acemq-test-data");
    let lock = File::create(data.with_extension("lock")).expect("create a lock file");
    lock.lock().expect("lock the initial data of MySQL");
    if !data.exists() {
        let partial = data.with_extension("partial");
        fs::remove_dir_all(&partial).ok();
        let initialize = ["--initialize-insecure", "--innodb-redo-log-capacity=32M"];
        succeed(mysqld(root, &partial).args(initialize));
        fs::rename(partial, &data).expect("keep the initial data of MySQL");
    }
    data
}

fn mysqld(root: &Path, data: &Path) -> Command {
    on_data(&root.join("bin/mysqld"), data)
}

fn on_data(program: &Path, data: &Path) -> Command {
    let mut command = server_command(program);
    command.arg("--no-defaults").arg(format!("--datadir={}", data.display()));
    // At startup it deletes the temporary tables in this folder, even those of another server.
    command.arg(format!("--tmpdir={}", data.parent().expect("a folder").display()));
    if rustix::process::geteuid().is_root() {
        command.arg("--user=root");
    }
    command
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
