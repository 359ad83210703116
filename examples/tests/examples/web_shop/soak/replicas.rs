//! Two replicas on RabbitMQ and PostgreSQL, through crashes and outages.

use sqlx::PgPool;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, OwnPostgres, eventually};

use super::{CANCELLED, Replica, SHIPPED, SOON};

const READINESS: &str = "/acemq-health/readiness";
const LIVENESS: &str = "/acemq-health/liveness";

/// Each order's id and the history that it must end with.
#[derive(Default)]
struct Orders(Vec<(String, &'static [&'static str])>);

impl Orders {
    /// Places ten orders, and pays for two in three at the other replica.
    fn place(&mut self, replicas: [&Replica; 2]) {
        for number in self.0.len()..self.0.len() + 10 {
            let id = format!("o-{number}");
            assert_eq!(replicas[number % 2].place(&id), 201);
            // On a slow machine, the timeout may win.
            let history = match (number % 3 != 0).then(|| replicas[1 - number % 2].pay(&id)) {
                Some(204) => SHIPPED,
                None | Some(409) => CANCELLED,
                Some(status) => panic!("paying for {id} returned {status}"),
            };
            self.0.push((id, history));
        }
    }

    async fn assert_each_step_happens_once(&self, replica: &Replica) {
        for (id, expected) in &self.0 {
            let is_done = async || replica.history(id).len() >= expected.len();
            eventually(&format!("{id} is done"), SOON, is_done).await;
            assert_eq!(replica.history(id), *expected, "{id}");
        }
    }
}

async fn count(pool: &PgPool, sql: &'static str) -> i64 {
    sqlx::query_scalar(sql).fetch_one(pool).await.expect(sql)
}

/// How many `order.*` deliveries the replicas have acknowledged, including duplicates.
fn acknowledged(replicas: [&Replica; 2]) -> usize {
    let metrics = replicas.map(|replica| replica.probe("/acemq-metrics").1).concat();
    let series = metrics.lines().filter(|line| {
        line.starts_with("acemq_consume_total{")
            && line.contains("\"order.")
            && line.contains("\"acked\"")
    });
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn effects_happen_once_through_kill_and_broker_restart() {
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let (mut broker, mut postgres) =
        tokio::join!(OwnBroker::start_with(options), OwnPostgres::start());
    let (amqp, database) = (broker.url(), postgres.url());
    let start = |name: &str| {
        let database = format!("{database}?application_name={name}");
        let timers = ["--pay-within", "3s", "--report-every", "1s"];
        let servers = ["--broker", &amqp, "--database", &database, "--probes", "127.0.0.1:0"];
        Replica::start(&[&timers[..], &servers].concat())
    };
    let pool = PgPool::connect(&database).await.expect("connect");
    let (killed, survivor) = (start("killed"), start("survivor"));
    assert_eq!(survivor.get("/health").0, 404, "the probes are private");
    for replica in [&killed, &survivor] {
        let has_started = async || replica.probe("/acemq-health").1.contains("outbox relay");
        eventually("its consumers and relay have started", SOON, has_started).await;
    }
    let mut orders = Orders::default();
    orders.place([&killed, &survivor]);
    orders.assert_each_step_happens_once(&survivor).await;

    // The lock holds both replicas' handlers in the middle of their transactions.
    let mut lock = pool.begin().await.expect("begin");
    sqlx::query("LOCK history IN SHARE MODE").execute(&mut *lock).await.expect("lock");
    orders.place([&killed, &survivor]);
    let blocked = "SELECT COUNT(DISTINCT application_name) FROM pg_stat_activity
                   WHERE wait_event_type = 'Lock' AND query LIKE 'INSERT INTO history%'";
    eventually("both are handling", SOON, async || count(&pool, blocked).await == 2).await;
    drop(killed);
    broker.stop().await;
    lock.rollback().await.expect("unlock");

    // Without the broker, a replica starts, is ready and takes orders.
    let replacement = start("replacement");
    let replicas = [&replacement, &survivor];
    orders.place(replicas);
    for replica in replicas {
        let codes = ["/acemq-health", READINESS, LIVENESS].map(|path| replica.probe(path).0);
        assert_eq!(codes, [503, 200, 200]);
    }
    broker.restart().await;
    orders.assert_each_step_happens_once(&replacement).await;

    // Publish every record again, as relays do that crash before they mark one.
    let unpublished = "SELECT COUNT(*) FROM acemq_outbox
                       WHERE published_at IS NULL AND routing_key <> 'report.due'";
    eventually("the outbox is drained", SOON, async || count(&pool, unpublished).await == 0).await;
    // An order is placed (two queues), packed, and paid or cancelled.
    let expected = acknowledged(replicas) + 4 * orders.0.len();
    let unmark = "UPDATE acemq_outbox SET published_at = NULL WHERE published_at IS NOT NULL";
    sqlx::query(unmark).execute(&pool).await.expect("unmark");
    eventually("all are delivered again", SOON, async || acknowledged(replicas) >= expected).await;
    orders.assert_each_step_happens_once(&survivor).await;

    let late = "SELECT COUNT(*) FROM reports WHERE orders = 30";
    eventually("reports continue", SOON, async || count(&pool, late).await >= 2).await;
    assert_eq!(count(&pool, "SELECT COUNT(*) - COUNT(DISTINCT due) FROM reports").await, 0);
    let timeouts = "SELECT COUNT(*) FROM acemq_outbox WHERE routing_key = 'payment.overdue'";
    assert!(count(&pool, timeouts).await < 30, "a payment cancels its timeout");

    pool.close().await;
    postgres.stop().await;
    assert_eq!([READINESS, LIVENESS].map(|path| survivor.probe(path).0), [503, 200]);
    postgres.restart().await;
    eventually("it is ready again", SOON, async || survivor.probe(READINESS).0 == 200).await;

    tokio::join!(replacement.shut_down(), survivor.shut_down());
    let mq = acemq::connect(&amqp).await.expect("connect");
    for queue in ["shop.packing", "shop.mail", "shop.orders"] {
        for failed in [format!("{queue}.dlq"), format!("{queue}.parked")] {
            let info = mq.inspect_queue(&failed).await.expect("inspect").expect("a queue");
            assert_eq!(info.messages, 0, "{failed}");
        }
    }
    mq.close().await.expect("close");
}
