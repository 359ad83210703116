//! Three replicas on RabbitMQ and PostgreSQL, through duplicates, a deploy and kills.

use std::collections::VecDeque;

use futures_util::future::join_all;
use testkit::{BrokerVersion, VirtualHost};

use super::*;

const FLAGS: &[&str] = &["--delays", "100ms,100ms,100ms", "--call-timeout", "5s"];
const MAX_KILLS: usize = 60;

struct Customer {
    id: &'static str,
    endpoint: Endpoint,
    limit: usize,
    sent: usize,
}

/// Gives each customer a backlog of ten events, so that every step of the test interrupts work.
async fn top_up(customers: &mut [Customer], replica: &Replica) {
    for customer in customers {
        let total = customer.endpoint.accepted().len() + 10;
        replica.send(customer.id, customer.sent..total).await;
        customer.sent = total;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn limits_and_order_hold_through_a_deploy_and_kills() {
    let (host, database) =
        tokio::join!(VirtualHost::create(BrokerVersion::V4), PostgresDatabase::create());
    let broker = host.url();
    let start = || Replica::start(&broker, database.url(), FLAGS);
    let mut replicas = VecDeque::from(join_all([start(), start(), start()]).await);

    let healthy = Endpoint::start(AT_ONCE, HEALTHY).await;
    let slow = Endpoint::start(Duration::from_secs(1), HEALTHY).await;
    let throttling = Endpoint::start(Duration::from_millis(20), FIVE_A_SECOND).await;
    let dead = Endpoint::start(AT_ONCE, DEAD).await;
    // Every fifth event fails once, and the next must not overtake it.
    let ordered = Endpoint::start(Duration::from_millis(300), |event, calls| {
        let is_new = calls.iter().all(|call| call.event != event);
        if event % 5 == 1 && is_new { Answer::Fail } else { Answer::Accept }
    })
    .await;
    let mut customers = [
        ("healthy", &healthy, 4),
        ("slow", &slow, 3),
        ("throttling", &throttling, 4),
        ("dead", &dead, 2),
        ("ordered", &ordered, 1),
    ]
    .map(|(id, endpoint, limit)| Customer { id, endpoint: endpoint.clone(), limit, sent: 0 });
    for Customer { id, endpoint, limit, .. } in &customers {
        match *id {
            "ordered" => replicas[0].register_ordered(id, endpoint).await,
            _ => replicas[0].register(id, endpoint, *limit).await,
        }
    }

    eventually("the slots are full, and a call is throttled", SOON, async || {
        top_up(&mut customers, &replicas[0]).await;
        let is_throttled =
            throttling.record().calls.iter().any(|call| call.answer != Answer::Accept);
        is_throttled && slow.record().most_in_flight >= 3
    })
    .await;
    duplicate_messages(&database).await;

    // A rolling deploy.
    for _ in 0..3 {
        let old = replicas.pop_front().expect("a replica");
        top_up(&mut customers, &old).await;
        old.shut_down().await;
        replicas.push_back(start().await);
    }

    // Kill until calls to both have been cut off, which these endpoints go on working on.
    let abandoned = || [&slow, &ordered].map(|endpoint| endpoint.record().abandoned);
    let (before, mut kills) = (abandoned(), 0);
    while kills < 3 || abandoned().iter().zip(before).any(|(now, before)| *now == before) {
        assert!(kills < MAX_KILLS, "no kill interrupts a call");
        top_up(&mut customers, &replicas[0]).await;
        let target = if abandoned()[1] == before[1] { &ordered } else { &slow };
        eventually("a call is in flight", SOON, async || target.record().in_flight > 0).await;
        drop(replicas.remove(fastrand::usize(..3)));
        replicas.push_back(start().await);
        kills += 1;
    }

    let service = &replicas[0];
    service.wait_for("dead", "enabled", false).await;
    dead.record().rule = HEALTHY;
    // A call that was in flight may still fail, and disable it again.
    eventually("the dead endpoint has caught up", SOON, async || {
        service.redeliver("dead").await;
        service.status("dead").await["delivered"] == 10
    })
    .await;

    for Customer { id, endpoint, limit, sent } in &customers {
        service.wait_for(id, "delivered", *sent).await;
        assert_eq!(endpoint.accepted(), Vec::from_iter(0..*sent), "{id}");
        let (calls, most) = (endpoint.called().len(), endpoint.record().most_in_flight);
        println!("{id}: {sent} events in {calls} calls, at most {most} at once, {kills} kills");
        assert!(most <= *limit, "{id} had {most} calls in flight");
    }
    assert!(ordered.called().is_sorted(), "{:?}", ordered.called());
    join_all(replicas.into_iter().map(Replica::shut_down)).await;
}
