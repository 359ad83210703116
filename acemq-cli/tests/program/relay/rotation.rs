//! Secret files that change under a running relay.

use std::{fs, process::Child};

use acemq::{Client, Queue};
use acemq_sql::PostgresOutbox;
use sqlx::PgPool;
use testkit::{BrokerVersion, OwnPostgres, Proxy, VirtualHost, eventually};
use url::Url;

use super::{PATIENCE, until};
use crate::support::acemq;

/// Kills the process if the test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn with_login(url: &str, user: &str, password: &str) -> String {
    let mut url = Url::parse(url).expect("a URL");
    url.set_username(user).and_then(|()| url.set_password(Some(password))).expect("a login");
    url.into()
}

/// Adds a record to each table, and waits until the queue holds `total` messages.
async fn publish(mq: &Client, pool: &PgPool, outboxes: &[PostgresOutbox], total: u64) {
    let mut transaction = pool.begin().await.expect("a transaction");
    for outbox in outboxes {
        let record = mq.publisher("", "orders").record(&total).await.expect("a record");
        outbox.add(&mut transaction, &record).await.expect("the record added");
    }
    transaction.commit().await.expect("a commit");
    let ready = async || mq.inspect_queue("orders").await.ok().flatten().map(|it| it.messages);
    eventually("the records are published", PATIENCE, async || ready().await >= Some(total)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn relay_uses_rotated_secret_files() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let server = OwnPostgres::start().await;
    let user = host.node().add_user().await;
    host.ctl(&["set_permissions", &user, ".*", ".*", ".*"]).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let run = async |sql: &'static str| sqlx::raw_sql(sql).execute(&pool).await.unwrap();
    run("CREATE USER old SUPERUSER PASSWORD 'secret'").await;

    let (folder, proxy) = (tempfile::tempdir().unwrap(), Proxy::in_front_of(&host.url()).await);
    let (broker, database) = (proxy.url_for(&host.url()), server.url());
    let write = |role: &str, password: &str| {
        fs::write(folder.path().join("url"), with_login(&broker, &user, password)).unwrap();
        fs::write(folder.path().join("password"), password).unwrap();
        fs::write(folder.path().join("database"), with_login(&database, role, password)).unwrap();
    };
    write("old", "secret");
    let (mut outboxes, mut relays) = (Vec::new(), Vec::new());
    for (table, login) in [
        ("by_url", &["--url-file", "url"][..]),
        ("by_password", &["--user", &user, "--password-file", "password"]),
    ] {
        let outbox = PostgresOutbox::new(pool.clone()).table(table).unwrap();
        outbox.create_table_if_absent().await.unwrap();
        outboxes.push(outbox);
        let mut command = acemq(["relay", "--json", "--database-file", "database", "--table"]);
        command.arg(table).args(login).env("ACEMQ_URL", &broker).current_dir(&folder);
        let mut relay = Running(command.spawn().unwrap());
        until(&mut relay.0, "active");
        relays.push(relay);
    }
    publish(&mq, &pool, &outboxes, 2).await;

    host.node().ctl(&["change_password", &user, "n@w:/pass"]).await;
    run("CREATE USER new SUPERUSER PASSWORD 'n@w:/pass'; ALTER USER old NOLOGIN").await;
    write("new", "n@w:/pass");
    proxy.reset();
    run("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'old'").await;
    publish(&mq, &pool, &outboxes, 4).await;
}
