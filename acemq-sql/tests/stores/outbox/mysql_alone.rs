//! Behaviour specific to MySQL and MariaDB.

use std::time::Duration;

use acemq::{
    ErrorKind, OutboxRecord,
    idempotency::IdempotencyStore as _,
    outbox::{OutboxStore, store::RecordClaim},
};
use sqlx::{
    ConnectOptions,
    mysql::{MySqlConnectOptions, MySqlPoolOptions},
};

use super::database::{self, Database, OUR_COLLATION, Outbox, PAST, Pool, RAILS};
use crate::support::{changed, claim, ids, needs_rerun, record, record_with_body};

async fn rails(database: &Database) -> Outbox {
    for statement in RAILS {
        database.execute(statement).await;
    }
    Outbox::new(database.pool.clone())
}

#[database::test]
async fn body_over_column_size_fails_and_keeps_transaction() {
    let database = Database::create().await;
    let outbox = rails(&database).await;
    let large = record_with_body("large", &[b'x'; 65_536]);
    let binary = record_with_body("binary", &[0xff; 50_000]);
    let fits = record_with_body("fits", &[b'x'; 65_535]);
    let mut transaction = database.pool.begin().await.unwrap();
    // Also in a mode in which the server would truncate it silently.
    sqlx::query("SET sql_mode = ''").execute(&mut *transaction).await.unwrap();
    for refused in [
        outbox.add(&mut transaction, &large).await,
        outbox.add(&mut transaction, &binary).await,
        outbox.add_all(&mut transaction, &[record("first"), large.clone()]).await,
        outbox.statement(&large).await.map(drop),
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge, "{error}");
        assert!(error.to_string().contains("text holds 65535"), "{error}");
    }
    outbox.add(&mut transaction, &fits).await.unwrap();
    transaction.commit().await.unwrap();
    let claimed = claim(&outbox, 10).await;
    assert_eq!(ids(&claimed), ["fits"]);
    assert_eq!(claimed[0].content().unwrap().body(), fits.body());
}

#[database::test]
async fn body_over_max_allowed_packet_keeps_connection() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let most = database.text("@@max_allowed_packet", "").await.unwrap();
    let large = record_with_body("large", &vec![b'x'; most.parse().unwrap()]);
    let mut transaction = database.pool.begin().await.unwrap();
    let error = outbox.add(&mut transaction, &large).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge, "{error}");
    let text = error.to_string();
    assert!(text.contains(&most) && text.contains("max_allowed_packet"), "{text}");
    outbox.add(&mut transaction, &record("small")).await.unwrap();
    // The largest body that fits.
    let fits = record_with_body("fits", &vec![b'x'; most.parse::<usize>().unwrap() - 8_192]);
    outbox.add(&mut transaction, &fits).await.unwrap();
    transaction.commit().await.unwrap();
    let claimed = claim(&outbox, 10).await;
    assert_eq!(ids(&claimed), ["small", "fits"]);
    assert!(claimed[1].content().unwrap().body() == fits.body());
}

// promise: BX-11
#[database::test]
async fn id_colliding_by_collation_is_rejected() {
    let database = Database::create().await;
    let outbox = rails(&database).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let mut transaction = database.pool.begin().await.unwrap();
    // Takes a snapshot before the other transaction commits.
    sqlx::query("SELECT * FROM acemq_outbox").execute(&mut *transaction).await.unwrap();
    let mut other = database.pool.begin().await.unwrap();
    outbox.add(&mut other, &record("A1")).await.unwrap();
    assert_eq!(log.lines_with(&["WARN"]).len(), 1, "said once");
    other.commit().await.unwrap();

    for clash in ["a1", "A1 ", "\u{c1}1"] {
        let mut added = outbox.add(&mut transaction, &record(clash)).await;
        if needs_rerun(&added) {
            transaction = database.pool.begin().await.unwrap();
            added = outbox.add(&mut transaction, &record(clash)).await;
        }
        let error = added.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains("utf8mb4_nopad_bin"), "{error}");
    }
    let clashes: Vec<OutboxRecord> = ["b1", "B1"].map(record).into();
    assert!(outbox.add_all(&mut transaction, &clashes).await.is_err());
    // An identical record counts as already added, even if the snapshot is older.
    outbox.add(&mut transaction, &record("A1")).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(log.lines_with(&["WARN"]).len(), 1);
}

#[database::test]
async fn lossy_table_definition_is_rejected() {
    let database = Database::create().await;
    for (table, ours, other, fault) in [
        ("a", "ENGINE=InnoDB", "ENGINE=MyISAM", "its engine is \"MyISAM\""),
        ("b", &format!("CHARSET=utf8mb4 {OUR_COLLATION}"), "CHARSET=utf8mb3", "utf8mb3"),
        (
            "c",
            "created_at DATETIME(6)",
            "created_at TIMESTAMP(6)",
            "created_at is of type timestamp",
        ),
        ("d", "body LONGTEXT", "body LONGBLOB", "body is of type longblob"),
        ("e", "id VARCHAR(64)", "id CHAR(64)", "id is of type char(64)"),
    ] {
        let outbox = Outbox::new(database.pool.clone()).table(table).unwrap();
        database.execute(&changed(outbox.schema_statements(), ours, other)).await;
        let error = outbox.pending_count().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
}

#[database::test]
async fn waiting_mark_holds_no_gap_lock() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record("z")).await.unwrap();
    transaction.commit().await.unwrap();
    let held = claim(&outbox, 1).await[0].claim().clone();
    let mut open = database.pool.begin().await.unwrap();
    let look = "SELECT id FROM acemq_outbox WHERE id = 'z' FOR UPDATE";
    sqlx::query(look).fetch_one(&mut *open).await.unwrap();

    // The mark has one deleted record, whose gap it could lock, and waits for the other.
    let marking = tokio::spawn({
        let (outbox, gone) = (outbox.clone(), RecordClaim::new("m", "t"));
        async move { outbox.mark_published(&[gone, held]).await }
    });
    let waiting = "FROM information_schema.processlist WHERE db = DATABASE() \
                   AND info LIKE '%SET published_at%' AND id <> CONNECTION_ID()";
    let waits = async || database.text("count(*)", waiting).await.unwrap() == "1";
    testkit::eventually("the mark waits", Duration::from_secs(10), waits).await;

    let pool = database.impatient_pool().await;
    let mut transaction = pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record("n")).await.unwrap();
    transaction.commit().await.unwrap();
    open.rollback().await.unwrap();
    marking.await.unwrap().unwrap();
    assert_eq!(ids(&claim(&outbox, 10).await), ["n"]);
}

/// One connection, prepared by the application.
async fn pool_with(database: &Database, setup: &str) -> Pool {
    let setup = setup.to_owned();
    let pool = MySqlPoolOptions::new().max_connections(1).after_connect(move |connection, _| {
        let setup = sqlx::AssertSqlSafe(setup.clone());
        Box::pin(async move { sqlx::raw_sql(setup).execute(connection).await.map(drop) })
    });
    pool.connect_with(database.options()).await.unwrap()
}

#[database::test]
async fn application_session_settings_have_no_effect() {
    let database = Database::create().await;
    let creator = database.outbox().await;
    let strange = "it's \\ a \"strange\" \u{1F4E6} text";
    for (n, setup) in [
        "SET sql_mode = ''",
        "SET sql_mode = 'NO_BACKSLASH_ESCAPES'",
        "SET sql_mode = 'ANSI_QUOTES,PIPES_AS_CONCAT,IGNORE_SPACE'",
        "SET sql_mode = 'TRADITIONAL,ONLY_FULL_GROUP_BY'",
        "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "SET time_zone = '-11:00'",
        "SET NAMES latin1",
        "SET NAMES gbk",
        "SET NAMES utf8mb4 COLLATE utf8mb4_turkish_ci",
    ]
    .iter()
    .enumerate()
    {
        let pool = pool_with(&database, setup).await;
        let outbox = Outbox::new(pool.clone());
        let added = record_with_body(&format!("{n} \u{1F4E6}"), strange.as_bytes());
        let mut transaction = pool.begin().await.unwrap();
        outbox.add(&mut transaction, &added).await.unwrap();
        transaction.commit().await.unwrap();
        let claimed = claim(&outbox, 10).await;
        assert_eq!(claimed.len(), 1, "{setup}");
        assert_eq!(claimed[0].content().unwrap(), &added, "{setup}");
        assert_eq!(claimed[0].content().unwrap().created_at(), added.created_at(), "{setup}");
        assert!(claim(&creator, 10).await.is_empty(), "{setup}");
        database.execute(&format!("UPDATE acemq_outbox SET locked_until = {PAST}")).await;
        let claimed = claim(&creator, 10).await;
        assert_eq!(claimed.len(), 1, "{setup}");
        assert_eq!(claimed[0].content().unwrap(), &added, "{setup}");
        assert_eq!(claimed[0].content().unwrap().created_at(), added.created_at(), "{setup}");
        outbox.mark_published(&[claimed[0].claim().clone()]).await.unwrap();
        assert_eq!(creator.pending_count().await.unwrap(), 0, "{setup}");
    }
}

#[database::test]
async fn statement_settings_do_not_leak_into_session() {
    let database = Database::create().await;
    let pool = database.pool_of_one().await;
    let outbox = Outbox::new(pool.clone());
    outbox.create_table_if_absent().await.unwrap();
    let settings = "SELECT CONCAT_WS(' ', /*M! @@tx_isolation */ \
                    /*!80000 @@transaction_isolation */, @@time_zone, @@sql_mode, \
                    @@character_set_client, @@collation_connection, @@innodb_lock_wait_timeout)";
    let before: String = sqlx::query_scalar(settings).fetch_one(&pool).await.unwrap();

    let mut transaction = pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record("a")).await.unwrap();
    transaction.commit().await.unwrap();
    let claimed = claim(&outbox, 1).await;
    assert!(reads_are_repeatable(&database, &pool).await);
    outbox.mark_published(&[claimed[0].claim().clone()]).await.unwrap();
    assert!(reads_are_repeatable(&database, &pool).await);
    outbox.purge_published(Duration::ZERO).await.unwrap();
    assert!(reads_are_repeatable(&database, &pool).await);
    let after: String = sqlx::query_scalar(settings).fetch_one(&pool).await.unwrap();
    assert_eq!(after, before);

    // A statement that fails before it starts.
    database.execute("DROP TABLE acemq_outbox").await;
    assert!(outbox.mark_published(&[claimed[0].claim().clone()]).await.is_err());
    assert!(reads_are_repeatable(&database, &pool).await);
}

/// Whether the next transaction of that pool is at the server's default level.
async fn reads_are_repeatable(database: &Database, pool: &Pool) -> bool {
    database.execute("CREATE TABLE IF NOT EXISTS probe (n INTEGER) ENGINE=InnoDB").await;
    let mut transaction = pool.begin().await.unwrap();
    let count = "SELECT COUNT(*) FROM probe";
    let first: i64 = sqlx::query_scalar(count).fetch_one(&mut *transaction).await.unwrap();
    database.execute("INSERT INTO probe VALUES (1)").await;
    let second: i64 = sqlx::query_scalar(count).fetch_one(&mut *transaction).await.unwrap();
    transaction.rollback().await.unwrap();
    first == second
}

#[database::test]
async fn sqlx_statement_log_omits_message_content() {
    let database = Database::create().await;
    database.outbox().await;
    let slow = Duration::ZERO;
    let options = database.options().log_statements("debug".parse().unwrap());
    let options = options.log_slow_statements("warn".parse().unwrap(), slow);
    let pool = MySqlPoolOptions::new().connect_with(options).await.unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    let outbox = Outbox::new(pool.clone());
    let mut transaction = pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record_with_body("a", b"confidential")).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(claim(&outbox, 1).await.len(), 1);
    let lines = log.lines_with(&[]);
    assert!(lines.iter().any(|line| line.contains("COMMIT")), "{lines:?}");
    assert!(!lines.iter().any(|line| line.contains("confidential")), "{lines:?}");
}

#[database::test]
async fn permanent_connect_errors_are_not_transient() {
    let database = Database::create().await;
    let there: MySqlConnectOptions = database.url().parse().unwrap();
    for (kind, said, options) in [
        // The server does not reveal to an unprivileged user which databases exist.
        (ErrorKind::Refused, "nowhere", there.clone().database("nowhere")),
        (ErrorKind::Authentication, "Access denied", there.clone().password("secret")),
        // MySQL picks a random login plugin for an unknown user, and each has its own error text.
        (
            ErrorKind::Authentication,
            "from database",
            there.clone().username("nobody").password("secret"),
        ),
    ] {
        let pool = MySqlPoolOptions::new().connect_lazy_with(options);
        let error = Outbox::new(pool).pending_count().await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (kind, false), "{error}");
        assert!(error.to_string().contains(said), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    let away = MySqlPoolOptions::new().acquire_timeout(Duration::from_secs(1));
    let away = away.connect_lazy_with(there.port(1));
    let away = Outbox::new(away).pending_count().await.unwrap_err();
    assert_eq!((away.kind(), away.is_transient()), (ErrorKind::Store, true), "{away}");
}

#[database::test]
async fn claim_reads_no_scheduled_rows() {
    let database = Database::create().await;
    database.outbox().await;
    let pool = database.pool_of_one().await;
    let outbox = Outbox::new(pool.clone());
    let day = Duration::from_secs(86_400);
    let records: Vec<_> = (0..2_000).map(|n| record(&n.to_string()).after(day)).collect();
    let mut transaction = pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();
    outbox.inspect(None).await.unwrap();
    // MySQL also counts the rows of its data dictionary, which it reads when it first opens a table.
    sqlx::raw_sql("SELECT 1 FROM acemq_outbox_keys").execute(&pool).await.unwrap();
    let rows_read = async || {
        let status = sqlx::raw_sql("SHOW SESSION STATUS LIKE 'Handler_read_next'");
        let row = status.fetch_one(&pool).await.unwrap();
        sqlx::Row::get_unchecked::<String, _>(&row, 1).parse::<u64>().unwrap()
    };

    for order in [acemq::outbox::RelayOrder::Relaxed, acemq::outbox::RelayOrder::PerOrderingKey] {
        let before = rows_read().await;
        let request = acemq::outbox::ClaimRequest::new(100, day).order(order);
        assert!(outbox.claim(request).await.unwrap().is_empty());
        assert!(rows_read().await - before < 10, "{order:?}");
    }
}

fn keyed(key: &str) -> OutboxRecord {
    let envelope = acemq::Envelope::new("placed").with_ordering_key(key).unwrap();
    OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap()
}

/// MySQL deprecates assigning them in a statement, and they end ProxySQL's multiplexing.
#[database::test]
async fn keyed_add_sets_no_user_variable() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &keyed("a")).await.unwrap();
    outbox.add_all(&mut transaction, &["a", "b"].map(keyed)).await.unwrap();
    let is_unset = sqlx::query_scalar::<_, i32>("SELECT @acemq_stamp IS NULL");
    assert_eq!(is_unset.fetch_one(&mut *transaction).await.unwrap(), 1);
}

#[database::test]
async fn relay_and_purges_work_under_safe_updates() {
    let database = Database::create().await;
    database.outbox().await;
    database.idempotency().await;
    let row = format!("'CONFIRMED', NULL, {PAST}, {PAST}");
    let key = format!("INSERT INTO acemq_idempotency VALUES ('a', {row}), ('b', {row})");
    database.execute(&key).await;
    let pool = database.pool_after("SET sql_safe_updates = 1").await;
    let outbox = Outbox::new(pool.clone());
    let mut transaction = pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, &["a", "b"].map(keyed)).await.unwrap();
    transaction.commit().await.unwrap();
    let claimed = claim(&outbox, 9).await;
    outbox
        .mark_published(&Vec::from_iter(claimed.iter().map(|it| it.claim().clone())))
        .await
        .unwrap();

    assert_eq!(outbox.purge_published(Duration::ZERO).await.unwrap(), 2);
    assert_eq!(database.count("acemq_outbox_keys").await, 0);
    assert_eq!(database::Idempotency::new(pool).purge_expired().await.unwrap(), 2);
}
