//! The servers and programs that environment variables name, and the failure for a missing one.

/// The shared RabbitMQ 3.x.
pub fn amqp_url() -> String {
    required("RabbitMQ 3.x", "ACEMQ_TEST_AMQP_URL")
}

/// The shared RabbitMQ 4.x.
pub fn amqp4_url() -> String {
    required("RabbitMQ 4.x", "ACEMQ_TEST_AMQP4_URL")
}

/// The shared brokers, as `("rabbitmq3", url)` and `("rabbitmq4", url)`.
pub fn brokers() -> [(&'static str, String); 2] {
    [("rabbitmq3", amqp_url()), ("rabbitmq4", amqp4_url())]
}

/// The shared PostgreSQL. Its user may create databases.
pub fn postgres_url() -> String {
    required("PostgreSQL", "ACEMQ_TEST_POSTGRES_URL")
}

/// The shared MariaDB. Its user may create databases whose names start with `acemq_test`. With
/// `ACEMQ_TEST_MYSQL_AS_MARIADB=1`, it is the shared MySQL instead.
pub fn mariadb_url() -> String {
    if variable("ACEMQ_TEST_MYSQL_AS_MARIADB").is_some() {
        return crate::mysql_url();
    }
    required("MariaDB", "ACEMQ_TEST_MARIADB_URL")
}

/// Python with the libraries of `scripts/python.txt`.
pub fn python() -> String {
    required("Python with its libraries", "ACEMQ_TEST_PYTHON")
}

/// A `node_modules` directory with amqplib.
pub fn node_modules() -> String {
    required("Node.js with amqplib", "ACEMQ_TEST_NODE_MODULES")
}

/// The path of Prometheus's `promtool`.
pub fn promtool() -> String {
    required("promtool", "ACEMQ_TEST_PROMTOOL")
}

/// An environment variable, where an empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The variable `name`, which says where `server` is.
pub(crate) fn required(server: &str, name: &str) -> String {
    variable(name).unwrap_or_else(|| missing(server, &format!("set {name}")))
}

/// Fails the test, and says how to provide `server`.
pub(crate) fn missing(server: &str, remedy: &str) -> ! {
    panic!("{server} is missing: {remedy}, or run the test with ./test --all NAME")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "Oracle is missing: set ACEMQ_TEST_ORACLE_URL, or run the test with ./test"]
    fn missing_required_server_fails_test() {
        required("Oracle", "ACEMQ_TEST_ORACLE_URL");
    }
}
