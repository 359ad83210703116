//! The library's log, on standard error.

use std::io;

use tracing_subscriber::EnvFilter;

use crate::output::escape;

const FILTER: &str = "ACEMQ_LOG";

/// Starts logging with the filter in `ACEMQ_LOG`, or else by the number of `-v` flags. By default
/// only errors, threats to order and incomplete tables are logged, since commands report their own
/// failures.
pub(crate) fn start(verbose: u8) {
    let level = match verbose {
        0 => {
            "acemq=error,acemq::outbox::relay::order=warn,acemq::replay::pass::finish=warn,acemq_sql::store_table::setup=warn"
        }
        1 => "acemq=info,acemq_sql=info",
        2 => "acemq=debug,acemq_sql=debug",
        // sqlx logs the value of an unknown URL parameter, which may be a secret.
        _ => "trace,sqlx_postgres::options::parse=off",
    };
    let filter = EnvFilter::try_from_env(FILTER).unwrap_or_else(|_| EnvFilter::new(level));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| Escaped)
        .with_ansi(false)
        .init();
}

/// Escapes events, which may quote messages and servers, for standard error. Each event is one
/// write.
struct Escaped;

impl io::Write for Escaped {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // Ignores a closed pipe.
        io::stderr().write_all(escape::lines(&String::from_utf8_lossy(event)).as_bytes()).ok();
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
