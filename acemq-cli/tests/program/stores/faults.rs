//! Invalid flags, broken tables and servers, narrow terminals and signals.

use std::{process::Command, time::Duration};

use sqlx::{Connection as _, PgConnection};
use testkit::Proxy;
use unicode_width::UnicodeWidthStr as _;

use crate::{
    database::{Database, Kind},
    support::{Finish as _, Run as _, acemq, closed_port},
    terminal::on_terminal,
};

const PATIENCE: Duration = Duration::from_secs(60);
const BLOCKED: &str =
    "SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))";
/// A command of each store that reads its table.
const READING: [(&str, &str); 4] =
    [("outbox", "status"), ("idempotency", "status"), ("schemas", "list"), ("saga", "list")];

/// Asserts the exit code and the text on standard error.
#[track_caller]
fn fails(command: &mut Command, code: i32, saying: &str) -> String {
    let ended = command.ended();
    assert_eq!((ended.code, &*ended.text()), (Some(code), ""), "{}", ended.stderr);
    assert!(ended.stderr.contains(saying), "{}", ended.stderr);
    ended.stderr
}

/// An outbox on PostgreSQL, and a connection to it.
async fn postgres() -> (Database, PgConnection) {
    let database = Database::postgres().await;
    let connection = PgConnection::connect(&database.url).await.expect("a connection");
    database.with_table().await;
    (database, connection)
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn missing_or_mismatched_table_error_gives_fix() {
    for database in Database::all().await {
        database.run("CREATE TABLE other (id INTEGER)").await;
        for (group, action) in READING {
            let mut read = database.command(&format!("{group} {action}"));
            let missing = fails(&mut read, 5, &format!("`acemq {group} schema`"));
            database.json(&format!("{group} schema --apply"));
            read.ended().done();
            let other = fails(read.args(["--table", "other"]), 2, "columns are missing");
            assert!(!(missing + &other).contains("CREATE"));
        }
    }
}

#[test]
fn unreachable_database_error_hides_password() {
    let (closed, _reserved) = closed_port();
    for url in [
        format!("postgres://ada:s3cret@127.0.0.1:{closed}/shop").as_str(),
        format!("mysql://ada:s3cret@127.0.0.1:{closed}/shop").as_str(),
    ] {
        let away = Database { url: url.to_owned(), ..Database::sqlite() };
        for (group, action) in READING {
            let said = fails(away.command(group).args([action, "--json"]), 3, "\"unreachable\"");
            assert!(!said.contains("s3cret"), "{said}");
        }
        let sql = away.command("outbox schema").ended().done().text();
        assert!(sql.contains("CREATE TABLE"), "{sql}");
    }
}

#[test]
fn pghost_socket_directory_and_any_user_are_accepted() {
    for (host, user) in [("/run/postgresql", "ada"), ("::1", "ada"), ("localhost", "a:b/c")] {
        let mut schema = acemq(["outbox", "schema", "--database", "postgres:///shop"]);
        schema.env("PGHOST", host).env("PGUSER", user).ended().done();
    }
}

#[test]
fn dialect_flag_matches_database_url_schema() {
    for dialect in ["postgres", "mysql", "mariadb", "sqlite"] {
        let sql = |flag, value| acemq(["saga", "schema", flag, value]).ended().done().text();
        let address = format!("{dialect}://shop");
        assert_eq!(sql("--dialect", dialect), sql("--database", &address));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn missing_grant_exits_4_with_advice() {
    for database in Database::all().await {
        database.with_table().await;
        let mut command = database.command("outbox add --queue orders 1");
        match database.kind {
            // Even the owner needs privileges on its table, unless it is a superuser.
            Kind::Postgres(_) => {
                database.run("REVOKE ALL ON acemq_outbox FROM CURRENT_USER").await;
                let mut connection = PgConnection::connect(&database.url).await.unwrap();
                let read = sqlx::query("TABLE acemq_outbox").execute(&mut connection).await;
                assert!(read.is_err(), "set ACEMQ_TEST_POSTGRES_URL to a user who is no superuser");
            }
            Kind::MariaDb(_) | Kind::MySql(_) => {
                command = database.command("outbox schema --apply --schema sys")
            }
            Kind::Sqlite(_) => {
                command.env("ACEMQ_DATABASE_URL", format!("{}?mode=ro", database.url));
            }
        }
        let said = fails(&mut command, 4, "grant this user the permission");
        if matches!(database.kind, Kind::Postgres(_)) {
            assert!(said.contains("needs SELECT") && !said.contains("at line"), "{said}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn missing_database_is_reported_without_the_servers_source_line() {
    let mut url = url::Url::parse(&testkit::postgres_url()).unwrap();
    url.set_path(&testkit::unique("missing"));
    let mut command = acemq(["outbox", "status", "--database", url.as_str()]);
    let said = fails(&mut command, 5, "does not exist");
    assert!(!said.contains("at line"), "{said}");
}

#[tokio::test]
async fn store_command_usage_errors_exit_2() {
    let database = Database::sqlite();
    database.with_table().await;
    for (line, saying) in [
        ("outbox retry", "<ID>"),
        ("outbox retry a --all", "cannot be used with"),
        ("outbox discard --yes", "<ID>"),
        ("outbox purge --yes", "--older-than"),
        ("outbox purge --older-than 7", "unit"),
        ("outbox stuck --limit 0", "--limit"),
        ("outbox status --table 'a; DROP TABLE b'", "a; DROP TABLE b"),
        ("outbox add 1", "--queue"),
        ("outbox add 1 --queue q -H x-acemq-id=1", "x-acemq-"),
        ("outbox add --queue q --file /nonexistent", "/nonexistent"),
        ("saga list --status stuck", "one of running"),
        ("saga show booking", "SAGA/ID"),
        ("saga resolve booking/1", "--retry"),
        ("saga resolve booking/1 --retry --note a", "cannot be used with"),
    ] {
        fails(&mut database.command(line), 2, saying);
    }
    fails(database.command("saga schema").env_remove("ACEMQ_DATABASE_URL"), 2, "--dialect");
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn outbox_add_of_20_mb_depends_on_column_size() {
    let body = vec![b'x'; 20_000_000];
    for database in Database::all().await {
        database.with_rails_outbox().await;
        let ended = database.command("outbox add --queue photos").fed(&body);
        let (code, waiting) = if matches!(database.kind, Kind::MariaDb(_) | Kind::MySql(_)) {
            (2, 0)
        } else {
            (0, 1)
        };
        assert_eq!(ended.code, Some(code), "{}", ended.stderr);
        assert_eq!(database.json("outbox status")[0]["waiting"], waiting);
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn stored_text_is_escaped_and_ids_stay_whole() {
    let python = testkit::python();
    let database = Database::sqlite();
    for group in ["outbox", "idempotency", "schemas"] {
        database.migrate(group).await;
    }
    let noise = "漢字 \x1b[2J\x07\u{202e} and more words than a narrow line has room for";
    let added = database.json(&format!("outbox add --queue '{noise}' 1"));
    database.run(&format!("UPDATE acemq_outbox SET attempts = 10, last_error = '{noise}'")).await;
    database.command(&format!("schemas register '{noise}' - --format own")).fed("\x1b[2J").done();
    let show = format!("schemas show {}", database.json("schemas list")[0]["id"]);
    for line in ["outbox status", "outbox stuck", "idempotency status", "schemas list", &show] {
        let text = on_terminal(&python, 40, database.command(line).arg("--quiet"));
        assert!(!text.contains(['\x1b', '\x07', '\u{202e}']), "{text:?}");
        assert!(text.lines().map(|line| line.width()).max().unwrap() <= 40, "{text}");
    }
    for columns in [60, 80, 100] {
        let text = on_terminal(&python, columns, &database.command("outbox stuck"));
        assert!(text.contains(added[0]["id"].as_str().unwrap()), "{text}");
        assert!(text.contains("\\x1b[2J"), "{text}");
    }
}

#[tokio::test]
async fn closed_pipe_does_not_fail_or_abort_change() {
    let database = Database::sqlite();
    database.with_table().await;
    database.add("orders", 1500).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    for line in ["outbox stuck", "outbox stuck --json", "outbox schema", "outbox retry --all"] {
        let (_, closed) = std::io::pipe().unwrap();
        database.command(line).stdout(closed).ended().done();
    }
    assert_eq!(database.json("outbox status")[0]["waiting"], 1500);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn locked_table_wait_ends_at_timeout() {
    let (database, mut connection) = postgres().await;
    database.add("orders", 1).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    for (lock, line) in [
        ("BEGIN; LOCK acemq_outbox IN SHARE MODE", "outbox retry --all"),
        ("LOCK acemq_outbox", "outbox status"),
    ] {
        sqlx::raw_sql(lock).execute(&mut connection).await.unwrap();
        fails(database.command(line).args(["--timeout", "2s"]), 6, "locks the table");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn interrupted_purge_reports_progress() {
    let (database, mut connection) = postgres().await;
    database.add("orders", 1500).await;
    // The second batch never ends.
    let held = "UPDATE acemq_outbox SET published_at = to_timestamp(body::int); \
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql \
        AS 'BEGIN PERFORM pg_sleep(600); RETURN OLD; END'; \
        CREATE TRIGGER hold BEFORE DELETE ON acemq_outbox FOR EACH ROW WHEN (OLD.body = '1500') \
        EXECUTE FUNCTION hold()";
    database.run(held).await;
    let purge = database.command("outbox purge --older-than 1d --yes").spawn().unwrap();
    testkit::eventually("the second batch is under way", PATIENCE, async || {
        let held = "SELECT 1 FROM pg_stat_activity \
            WHERE datname = current_database() AND wait_event = 'PgSleep'";
        sqlx::query(held).fetch_optional(&mut connection).await.unwrap().is_some()
    })
    .await;
    purge.signal("INT");
    let ended = purge.finish();
    assert_eq!(ended.code, Some(130));
    assert!(ended.stderr.contains("purged at least 1000 of 1500"), "{}", ended.stderr);
    fails(&mut database.command("outbox purge --older-than 1d"), 2, "delete 500 published");
}

/// Waits until that connection blocks a statement of the CLI.
async fn is_blocking(connection: &mut PgConnection) {
    testkit::eventually("a statement waits", PATIENCE, async || {
        sqlx::query(BLOCKED).fetch_optional(&mut *connection).await.expect("the locks").is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn interrupted_add_suggests_repeat_with_id() {
    for (fault, code) in [("cut", 3), ("terminated", 3), ("INT", 130)] {
        let (database, mut connection) = postgres().await;
        let mut proxy = Proxy::in_front_of(&database.url).await;
        let lock = sqlx::raw_sql("BEGIN; LOCK acemq_outbox IN SHARE MODE");
        lock.execute(&mut connection).await.unwrap();
        let mut add = database.command("outbox add --queue orders 1");
        let add = add.env("ACEMQ_DATABASE_URL", proxy.url_for(&database.url)).spawn().unwrap();
        is_blocking(&mut connection).await;
        match fault {
            "cut" => proxy.cut().await,
            "terminated" => {
                let end = format!("SELECT pg_terminate_backend(pid) FROM ({BLOCKED}) blocked");
                sqlx::raw_sql(sqlx::AssertSqlSafe(end)).execute(&mut connection).await.unwrap();
            }
            signal => add.signal(signal),
        }
        let ended = add.finish();
        assert_eq!(ended.code, Some(code), "{fault}: {ended:?}");
        assert!(ended.stderr.contains("with --id "), "{fault}: {ended:?}");
    }
}

#[tokio::test]
async fn discard_all_stuck_spares_retried_record() {
    let database = Database::sqlite();
    database.with_table().await;
    // One more than a statement deletes.
    database.add("orders", 1_001).await;
    let meanwhile = "UPDATE acemq_outbox SET attempts = 10; CREATE TRIGGER retry AFTER DELETE ON \
        acemq_outbox BEGIN UPDATE acemq_outbox SET attempts = 0; END";
    database.run(meanwhile).await;
    let (_, closed) = std::io::pipe().unwrap();
    fails(database.command("outbox discard --all-stuck --yes").stdout(closed), 1, "not discarded");
    assert_eq!(database.json("outbox status")[0]["waiting"], 1);
}

#[tokio::test]
async fn suggested_commands_keep_config_flag() {
    let (closed, _reserved) = closed_port();
    let database = Database::sqlite();
    database.with_table().await;
    database.add("orders", 1).await;
    let file = tempfile::NamedTempFile::with_suffix(" staging.toml").unwrap();
    std::fs::write(
        &file,
        format!("url = 'amqp://127.0.0.1:{closed}'\ndatabase = '{}'", database.url),
    )
    .unwrap();
    for line in [&["doctor", "--no-management"][..], &["outbox", "stuck"]] {
        database.run("UPDATE acemq_outbox SET attempts = 10").await;
        let ended = acemq(["--config"]).arg(file.path()).args(line).ended();
        let said = ended.text() + &ended.stderr;
        let retry = said.split(['\n', '`']).find(|part| part.contains("retry --all")).expect(&said);
        let retried = acemq([]).args(&shlex::split(retry).unwrap()[1..]).ended().done();
        assert_eq!(retried.text(), "retried 1 record\n");
    }
}

#[test]
fn password_in_url_query_argument_warns() {
    let url = "postgres://localhost/shop?user=ada&password=s3cret";
    let said = acemq(["outbox", "schema", "--database", url]).ended().done().stderr;
    assert!(said.contains("can read the password") && !said.contains("s3cret"), "{said}");
}
