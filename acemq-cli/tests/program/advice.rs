//! Warnings and advice name the actual mistake.

use testkit::{MariaDbDatabase, PostgresDatabase};

use crate::support::{Run as _, acemq};

#[tokio::test]
#[ignore = "needs RabbitMQ, PostgreSQL and MariaDB"]
async fn ignored_database_parameter_exits_2_without_its_value() {
    let (postgres, mariadb) = (PostgresDatabase::create().await, MariaDbDatabase::create().await);
    let run = |url: &str, query: &str, line: &str| {
        let mut command = acemq([]);
        command.args(line.split(' ')).env("ACEMQ_URL", testkit::amqp4_url());
        command.env("ACEMQ_DATABASE_URL", format!("{url}?{query}")).ended()
    };
    let is_refused = |url: &str, name: &str, spelling: &str, line: &str| {
        let ended = run(url, &format!("{name}=hush"), line);
        let said = &ended.stderr;
        assert_eq!(ended.code, Some(2), "{line}: {ended:?}");
        assert!(said.contains(&format!("{name:?}")) && said.contains(spelling), "{said}");
        assert!(!said.contains("hush"), "{said}");
    };
    for (url, name, spelling) in [
        (postgres.url(), "schema", "options=-csearch_path%3D"),
        (postgres.url(), "search_path", "options=-csearch_path%3D"),
        (postgres.url(), "currentSchema", "options=-csearch_path%3D"),
        (postgres.url(), "ssl", "sslmode=verify-full"),
        (postgres.url(), "ssl_mode", "sslmode=verify-full"),
        (postgres.url(), "channel_binding", "sslmode=verify-full"),
        (postgres.url(), "channelBinding", "sslmode=verify-full"),
        (postgres.url(), "gssencmode", "sslmode=verify-full"),
        (mariadb.url(), "schema", "path"),
        (mariadb.url(), "useSSL", "ssl-mode=verify_identity"),
        (mariadb.url(), "sslMode", "ssl-mode=verify_identity"),
        (mariadb.url(), "verifyServerCertificate", "ssl-mode=verify_identity"),
    ] {
        is_refused(url, name, spelling, "outbox schema --apply -vvv");
    }
    for line in [
        "outbox status",
        "saga list",
        "relay --wait",
        "doctor --no-management",
        "trace o-1 --no-management",
        "console --no-management --listen 127.0.0.1:0",
    ] {
        is_refused(postgres.url(), "schema", "options=-csearch_path%3D", line);
    }
    for (url, query) in [
        (postgres.url(), "sslmode=prefer&options=-csearch_path%3Dpublic&pool=5"),
        (postgres.url(), "options[search_path]=public&options[ssl_renegotiation_limit]=0"),
        (postgres.url(), "ssl%2Dmode=prefer&ssl=false&channel_binding=prefer&gssencmode=disable"),
        (mariadb.url(), "ssl_mode=preferred&encoding=utf8mb4&useSSL=FALSE"),
    ] {
        assert_eq!(run(url, query, "outbox schema --apply").done().stderr, "");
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
    let said = publish(&"message size".repeat(22), "1");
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

mod slow {
    use std::fs;

    use sqlx::{Connection as _, PgConnection};
    use testkit::{Authority, BrokerOptions, BrokerVersion, OwnBroker, OwnPostgres};

    use super::*;

    /// The URLs of a user whose password the server compares, and of one who logs in with SCRAM.
    async fn users(server: &mut OwnPostgres) -> (String, String) {
        let scram = server.add_user("scram", "secret").await;
        let mut admin = PgConnection::connect(&server.url()).await.expect("a connection");
        let file = sqlx::query_scalar("SHOW hba_file").fetch_one(&mut admin).await;
        let file: String = file.expect("the file's name");
        let rules = fs::read_to_string(&file).expect("the rules");
        fs::write(&file, rules.replacen(" password", " scram-sha-256", 1)).expect("new rules");
        // This restarts the server.
        (server.add_user("plain", "secret").await, scram)
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL and MariaDB"]
    async fn database_password_with_line_break_is_named() {
        let mut server = OwnPostgres::start().await;
        let (plain, scram) = users(&mut server).await;
        let mariadb = testkit::mariadb_url();
        for (url, in_url, variable, source) in [
            (&plain, None, "hush\n", Some("PGPASSWORD")),
            (&scram, None, "hush\r\n", Some("PGPASSWORD")),
            (&plain, Some("hush%0A"), "", Some("the URL's password")),
            (&mariadb, Some("hush%0d"), "", Some("the URL's password")),
            (&plain, Some("hush"), "unused\n", None),
            (&mariadb, None, "unused\n", None),
        ] {
            let mut url = url::Url::parse(url).unwrap();
            url.set_password(in_url).unwrap();
            let mut command = acemq(["outbox", "status"]);
            let ended =
                command.env("DATABASE_URL", url.as_str()).env("PGPASSWORD", variable).ended();
            let said = &ended.stderr;
            assert!(ended.code == Some(4) && !said.contains("hush"), "{ended:?}");
            match source {
                Some(source) => {
                    assert!(said.contains(&format!("{source} ends in a line break")), "{said}");
                }
                None => assert!(!said.contains("line break"), "{said}"),
            }
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn password_that_sqlx_cannot_send_is_explained() {
        let mut server = OwnPostgres::start().await;
        let (_, scram) = users(&mut server).await;
        let mut admin = PgConnection::connect(&server.url()).await.unwrap();
        let mut url = url::Url::parse(&scram).unwrap();
        for password in ["hush\t1", "hush\u{1F511}"] {
            // The server accepts such a password.
            let alter = format!("ALTER USER scram PASSWORD '{password}'");
            sqlx::raw_sql(sqlx::AssertSqlSafe(alter)).execute(&mut admin).await.unwrap();
            url.set_password(None).unwrap();
            let mut command = acemq(["outbox", "status"]);
            let ended =
                command.env("DATABASE_URL", url.as_str()).env("PGPASSWORD", password).ended();
            let said = &ended.stderr;
            assert!(ended.code == Some(4) && !said.contains("hush"), "{ended:?}");
            assert!(said.contains("sqlx cannot send the password"), "{said}");
        }
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn advice_follows_the_brokers_certificate_and_size_limit() {
        let authority = Authority::new("advice");
        let broker = OwnBroker::start_with(BrokerOptions {
            version: BrokerVersion::V4,
            config: "max_message_size = 1024".to_owned(),
            tls_files: Some(authority.files_of(authority.server(&[]))),
            ..BrokerOptions::default()
        })
        .await;
        let publish = |url: &str| {
            let mut command = acemq(["publish", "--queue", "orders", &"x".repeat(1025)]);
            command.env("ACEMQ_URL", url);
            command
        };
        let said = publish(&broker.url()).ended().stderr;
        assert!(said.contains("--max-message-size"), "{said}");
        for urls in [broker.tls_url(), format!("{0},{0}", broker.tls_url())] {
            let said = publish(&urls).ended().stderr;
            assert!(said.contains("--ca"), "{said}");
            let said = publish(&urls).arg("--ca").arg(broker.ca_file()).ended().stderr;
            assert!(said.contains("reissue it") && !said.contains("--ca"), "{said}");
        }
    }
}
