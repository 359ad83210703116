//! The rows whose figures the README and the manual cite, which are those of a plain run.

/// In run order. Every other row must have a limit.
pub(crate) const ROWS: &[&str] = &[
    "publish/serial/quorum",
    "publish/send_all/classic",
    "publish/send_all/quorum",
    "distance/publish/send_all",
    "consume/classic",
    "consume/quorum",
    "consume/in-order/quorum",
    "consume/defaults",
    "distance/consume",
    "consume/redelivered",
    "consume/ordered",
    "consume/by-key/quorum",
    "add",
    "add-all/postgres",
    "add/keyed/postgres",
    "saga/by-hand",
    "saga/unguarded",
    "distance/saga/by-hand",
    "saga/large-state",
    "relay/defaults/by-hand",
    "distance/relay",
    "relay/notify",
    "relay/wake",
    "relay/poll/postgres",
    "relay/poll/mariadb",
    "exactly-once/8-handlers",
    "exactly-once/1-handler",
    "distance/exactly-once/8-handlers",
    "distance/exactly-once/1-handler",
    "distance/exactly-once/unguarded",
    "exactly-once/slow-commit",
    "distance/exactly-once/slow-commit",
    "exactly-once/mariadb",
    "exactly-once/mariadb/unguarded",
    "exactly-once/batch",
    "batch/bulk-api",
    "shared/1-handler",
    "relay/ordered",
    "relay/hot-key",
    "relay/hot-key/by-hand",
    "peers/publish/serial",
    "peers/publish/pipelined",
    "peers/consume",
    "peers/request",
    "peers/retry",
    "peers/outbox/add",
    "peers/outbox/relay",
    "peers/exactly-once/throughput",
    "peers/exactly-once/latency",
    "peers/exactly-once/distance",
    "distance/round-trip",
];

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../docs/benchmarks/README.md");

    #[test]
    fn results_page_names_only_rows_of_plain_run() {
        let rows = crate::all_rows();
        let code = PAGE.split('`').skip(1).step_by(2);
        let named = Vec::from_iter(code.filter(|code| rows.iter().any(|row| row.name == *code)));
        assert!(!named.is_empty());
        for name in named {
            assert!(ROWS.contains(&name), "a plain run lacks {name}");
        }
    }
}
