//! Warnings and advice name the actual mistake.

use testkit::{MariaDbDatabase, PostgresDatabase};

use crate::support::{Run as _, acemq};

#[tokio::test]
#[ignore = "needs PostgreSQL and MariaDB"]
async fn ignored_database_parameter_warns_without_its_value() {
    let (postgres, mariadb) = (PostgresDatabase::create().await, MariaDbDatabase::create().await);
    let stderr = |url: &str, query: &str, flag: &str| {
        let mut command = acemq(["outbox", "schema", flag]);
        command.env("ACEMQ_DATABASE_URL", format!("{url}?{query}")).ended().done().stderr
    };
    for (url, name, spelling) in [
        (postgres.url(), "schema", "options=-csearch_path%3D"),
        (postgres.url(), "search_path", "options=-csearch_path%3D"),
        (postgres.url(), "currentSchema", "options=-csearch_path%3D"),
        (postgres.url(), "ssl", "sslmode=verify-full"),
        (mariadb.url(), "schema", "path"),
        (mariadb.url(), "useSSL", "ssl-mode=verify_identity"),
        (mariadb.url(), "sslMode", "ssl-mode=verify_identity"),
    ] {
        for flag in ["--apply", "-vvv"] {
            let said = stderr(url, &format!("{name}=hush"), flag);
            assert!(said.contains(&format!("{name:?}")) && said.contains(spelling), "{said}");
            assert!(!said.contains("hush"), "{said}");
        }
    }
    for (url, query) in [
        (postgres.url(), "sslmode=prefer&options=-csearch_path%3Dpublic&pool=5"),
        (postgres.url(), "options[search_path]=public"),
        (mariadb.url(), "ssl_mode=preferred&encoding=utf8mb4"),
    ] {
        assert_eq!(stderr(url, query, "--apply"), "");
    }
}

#[test]
#[ignore = "needs RabbitMQ"]
fn claim_check_is_advised_only_for_large_body() {
    let publish = |queue: &str, body: &str| {
        let mut command = acemq(["publish", "--max-message-size", "1KiB", "--queue", queue, body]);
        command.env("ACEMQ_URL", testkit::amqp4_url()).ended().stderr
    };
    let said = publish(&"k".repeat(256), "1");
    assert!(said.contains("255") && !said.contains("claim-check"), "{said}");
    let said = publish(&testkit::unique("orders"), &"x".repeat(1025));
    assert!(said.contains("claim-check"), "{said}");
}

#[test]
#[ignore = "needs RabbitMQ"]
fn empty_password_file_is_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut command = acemq(["publish", "--queue", "q", "1", "--user", "guest", "--password-file"]);
    let said = command.arg(file.path()).env("ACEMQ_URL", testkit::amqp4_url()).ended().stderr;
    assert!(said.contains("--password-file is empty"), "{said}");
}
