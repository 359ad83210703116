//! The shared servers, and the handling of missing ones.

use std::fs::File;
use std::io::Write as _;
use std::thread;

/// Comma-separated names of the servers whose absence fails a test.
const REQUIRE: &str = "ACEMQ_TEST_REQUIRE";

/// A server a test may ask for.
#[derive(Debug)]
pub(crate) struct Server {
    /// As listed in `ACEMQ_TEST_REQUIRE`.
    pub(crate) name: &'static str,
    /// The display name.
    pub(crate) title: &'static str,
    /// How to provide the server.
    pub(crate) remedy: &'static str,
}

const RABBITMQ: Server =
    Server { name: "rabbitmq", title: "RabbitMQ 3.x", remedy: "set ACEMQ_TEST_AMQP_URL" };
const RABBITMQ4: Server =
    Server { name: "rabbitmq4", title: "RabbitMQ 4.x", remedy: "set ACEMQ_TEST_AMQP4_URL" };
const POSTGRES: Server =
    Server { name: "postgres", title: "PostgreSQL", remedy: "set ACEMQ_TEST_POSTGRES_URL" };
const MARIADB: Server =
    Server { name: "mariadb", title: "MariaDB", remedy: "set ACEMQ_TEST_MARIADB_URL" };

const NODE: Server =
    Server { name: "node", title: "Node.js with amqplib", remedy: "set ACEMQ_TEST_NODE_MODULES" };

const PROMTOOL: Server =
    Server { name: "promtool", title: "promtool", remedy: "set ACEMQ_TEST_PROMTOOL" };

const PYTHON: Server =
    Server { name: "python", title: "Python with its libraries", remedy: "set ACEMQ_TEST_PYTHON" };

/// The shared RabbitMQ 3.x, or `None` if the test is skipped.
///
/// # Panics
///
/// When `ACEMQ_TEST_AMQP_URL` is not set and `ACEMQ_TEST_REQUIRE` lists `rabbitmq`.
pub fn amqp_url() -> Option<String> {
    variable("ACEMQ_TEST_AMQP_URL").or_else(|| missing(&RABBITMQ))
}

/// The shared RabbitMQ 4.x, or `None` if the test is skipped.
///
/// # Panics
///
/// When `ACEMQ_TEST_AMQP4_URL` is not set and `ACEMQ_TEST_REQUIRE` lists `rabbitmq4`.
pub fn amqp4_url() -> Option<String> {
    variable("ACEMQ_TEST_AMQP4_URL").or_else(|| missing(&RABBITMQ4))
}

/// The available shared brokers, as `("rabbitmq3", url)` and `("rabbitmq4", url)`.
///
/// # Panics
///
/// When one is missing that `ACEMQ_TEST_REQUIRE` lists.
pub fn brokers() -> Vec<(&'static str, String)> {
    [("rabbitmq3", amqp_url()), ("rabbitmq4", amqp4_url())]
        .into_iter()
        .filter_map(|(name, url)| Some((name, url?)))
        .collect()
}

/// The shared PostgreSQL, or `None` if the test is skipped. Its user may create databases.
///
/// # Panics
///
/// When `ACEMQ_TEST_POSTGRES_URL` is not set and `ACEMQ_TEST_REQUIRE` lists `postgres`.
pub fn postgres_url() -> Option<String> {
    variable("ACEMQ_TEST_POSTGRES_URL").or_else(|| missing(&POSTGRES))
}

/// The shared MariaDB, or `None` if the test is skipped. Its user may create databases whose names
/// start with `acemq_test`. With `ACEMQ_TEST_MYSQL_AS_MARIADB=1`, it is the shared MySQL instead.
///
/// # Panics
///
/// When `ACEMQ_TEST_MARIADB_URL` is not set and `ACEMQ_TEST_REQUIRE` lists `mariadb`.
pub fn mariadb_url() -> Option<String> {
    if variable("ACEMQ_TEST_MYSQL_AS_MARIADB").is_some() {
        return crate::mysql_url();
    }
    variable("ACEMQ_TEST_MARIADB_URL").or_else(|| missing(&MARIADB))
}

/// Python with the libraries of `scripts/python.txt`, or `None` if the test is skipped.
///
/// # Panics
///
/// When `ACEMQ_TEST_PYTHON` is not set and `ACEMQ_TEST_REQUIRE` lists `python`.
pub fn python() -> Option<String> {
    variable("ACEMQ_TEST_PYTHON").or_else(|| missing(&PYTHON))
}

/// A `node_modules` directory with amqplib, or `None` if the test is skipped.
///
/// # Panics
///
/// When `ACEMQ_TEST_NODE_MODULES` is not set and `ACEMQ_TEST_REQUIRE` lists `node`.
pub fn node_modules() -> Option<String> {
    variable("ACEMQ_TEST_NODE_MODULES").or_else(|| missing(&NODE))
}

/// The path of Prometheus's `promtool`, or `None` if the test is skipped.
///
/// # Panics
///
/// When `ACEMQ_TEST_PROMTOOL` is not set and `ACEMQ_TEST_REQUIRE` lists `promtool`.
pub fn promtool() -> Option<String> {
    variable("ACEMQ_TEST_PROMTOOL").or_else(|| missing(&PROMTOOL))
}

/// Whether tests may start servers. `./test` forbids it, except with `--ci` or `--all`.
pub(crate) fn may_start_servers() -> bool {
    variable("ACEMQ_TEST_NO_SERVERS").is_none()
}

/// An environment variable, where an empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Fails the test if `server` is required, and otherwise reports it as skipped.
pub(crate) fn missing<T>(server: &Server) -> Option<T> {
    let required = variable(REQUIRE).unwrap_or_default();
    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    match absence(server, &required, test) {
        Absence::Fails(message) => panic!("{message}"),
        Absence::LeavesOut(line) => {
            // Bypasses the harness, which hides the output of a passing test.
            writeln!(std::io::stderr(), "{line}").ok();
            if let Some(report) = variable("ACEMQ_TEST_LEFT_OUT") {
                let report = File::options().append(true).open(report);
                let written =
                    report.and_then(|mut it| it.write_all(format!("{line}\n").as_bytes()));
                written.expect("append to ACEMQ_TEST_LEFT_OUT");
            }
            None
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Absence {
    Fails(String),
    LeavesOut(String),
}

fn absence(server: &Server, required: &str, test: &str) -> Absence {
    let Server { name, title, remedy } = server;
    if required.split(',').any(|listed| listed.trim() == *name) {
        Absence::Fails(format!(
            "{REQUIRE} lists {name}, but {title} is not there: {remedy}, or run ./test --ci"
        ))
    } else {
        Absence::LeavesOut(format!("LEFT OUT: {test} needs {title} ({remedy}, or run ./test --ci)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_server_skips_test_visibly() {
        assert_eq!(
            absence(&RABBITMQ, "rabbitmq4, postgres", "a_test"),
            Absence::LeavesOut(
                "LEFT OUT: a_test needs RabbitMQ 3.x (set ACEMQ_TEST_AMQP_URL, or run ./test --ci)"
                    .to_owned()
            )
        );
    }

    #[test]
    fn missing_required_server_fails_test() {
        assert_eq!(
            absence(&RABBITMQ4, "rabbitmq, rabbitmq4", "a_test"),
            Absence::Fails(
                "ACEMQ_TEST_REQUIRE lists rabbitmq4, but RabbitMQ 4.x is not there: \
                 set ACEMQ_TEST_AMQP4_URL, or run ./test --ci"
                    .to_owned()
            )
        );
    }
}
