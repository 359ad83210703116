//! A subscriber without the `tracing-opentelemetry` layer of acemq's version.

use std::env;

use testkit::logs;

use super::*;

/// Set in the process that runs this test alone, because a process logs the line only once.
const ALONE: &str = "ACEMQ_TEST_ALONE";

#[tokio::test]
async fn missing_layer_is_logged_once_with_version() {
    if env::var_os(ALONE).is_none() {
        let output = testkit::rerun_this_test().env(ALONE, "1").output().unwrap();
        return assert!(
            String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
            "{output:?}"
        );
    }
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let traces = Traces::of_this_thread();
    fixture.send("o-1").await;
    drop(traces);

    let (log, _guard) = logs::of_this_thread();
    fixture.send("o-2").await;
    fixture.send("o-3").await;

    let manifest = include_str!("../../../../Cargo.toml");
    let dependency = manifest.lines().find(|line| line.starts_with("tracing-opentelemetry"));
    let version = dependency.unwrap().split('"').nth(1).unwrap();
    assert_eq!(log.lines_with(&[&format!("tracing-opentelemetry {version} ")]).len(), 1);
}
