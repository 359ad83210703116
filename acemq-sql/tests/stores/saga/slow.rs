//! Tests that need a database server, for its clock or its network.

use std::time::Duration;

use acemq::{
    Saga,
    saga::{
        SagaFilter, SagaStatus, StepContext,
        store::{NewSaga, SagaNext, SagaStore, SagaWrite},
    },
};
use acemq_sql::HandlerTransaction;
use sqlx::pool::PoolOptions;
use testkit::{Proxy, eventually};
use tokio::sync::watch;

use super::{
    SNAPSHOT_ISOLATION,
    database::{self, Database, Db, Pool, Sagas},
    suite::SOON,
};

// promise: SG-9
#[database::test]
async fn only_database_clock_counts_despite_skew() {
    let database = Database::create().await;
    database.sagas().await;
    for years in [-5, 5] {
        let ahead = years * 365 * 24 * 3_600;
        let hour = Duration::from_secs(3_600);
        let store = Sagas::new(database.pool_with_clock_skew(ahead).await.unwrap());
        let mut new = NewSaga::new("s/1", "s", "x", "{}");
        new.deadline = Some(hour / 2);
        let held = store.insert(&new, hour).await.unwrap().unwrap();
        let stored = &held.stored;
        assert!(stored.is_held);
        let left = stored.deadline_at.unwrap().duration_since(stored.read_at).unwrap();
        assert!(left <= hour / 2 && left > hour / 3, "{left:?}");
        assert!(store.claim_due("s", "x", 9, hour).await.unwrap().is_empty());
        assert!(store.renew(&held.claim, hour).await.unwrap());
        let waits = SagaWrite::new(SagaStatus::Waiting, "{}", SagaNext::After(hour));
        assert!(store.write(&held.claim, &waits).await.unwrap());
        assert!(store.claim("s/1", "x", hour).await.unwrap().is_none());
        // Two hours later on that clock it is due, and past its deadline.
        let later = database.pool_with_clock_skew(ahead + 2 * 3_600).await.unwrap();
        let later = Sagas::new(later);
        let due = later.claim_due("s", "x", 9, hour).await.unwrap().remove(0);
        assert!(due.stored.deadline_at.unwrap() < due.stored.read_at);
        database.execute("DELETE FROM acemq_saga").await;
    }
}

// promise: SG-7
#[database::test]
async fn outage_longer_than_lease_repeats_no_step() {
    const SAGAS: usize = 8;
    let database = Database::create().await;
    let direct = database.sagas().await;
    let mut proxy = Proxy::in_front_of(&database.url()).await;
    let pool = Pool::connect(&proxy.url_for(&database.url())).await.unwrap();
    let is_cut = watch::Sender::new(false);
    let gate = is_cut.clone();
    let reserve = async move |(): (), _: StepContext| {
        anyhow::Ok(gate.subscribe().wait_for(|is_cut| *is_cut).await.map(drop)?)
    };
    let pay = async |(): (), _: StepContext| {
        tokio::time::sleep(Duration::from_millis(20)).await;
        Err::<(), _>(acemq::fatal("the card was declined"))
    };
    let undo = async |(): (), _: StepContext| anyhow::Ok(());
    let saga = Saga::durable("order", Sagas::new(pool))
        .lease(Duration::from_secs(3))
        .external_step("reserve", reserve, undo)
        .external_step("pay", pay, undo)
        .build()
        .unwrap();
    for id in 0..SAGAS {
        let _ = saga.start(&id.to_string(), &()).await.unwrap();
    }
    let worker = saga.worker().start();
    eventually("every first step runs", SOON, async || is_cut.receiver_count() == SAGAS).await;
    proxy.cut().await;
    is_cut.send_replace(true);
    let instances = acemq::saga::SagaInstances::of("order", &direct);
    let all = async || instances.list(&SagaFilter::new()).await.unwrap();
    eventually("the leases expire", SOON, async || all().await.iter().all(|it| !it.is_held)).await;
    proxy.restore().await;
    eventually("all end", SOON, async || all().await.iter().all(|it| it.status.is_over())).await;
    let ends: Vec<_> = all()
        .await
        .iter()
        .map(|it| (it.status, it.steps[0].attempts.begun, it.steps[1].attempts.begun))
        .collect();
    assert_eq!(ends, [(SagaStatus::Compensated, 1, 1); SAGAS]);
    worker.close().await.unwrap();
}

// promise: SG-25
#[database::test]
async fn dropped_runs_wait_in_table_instead_of_pool() {
    const REQUESTS: usize = 8;
    type Step = StepContext<watch::Sender<bool>>;
    async fn reserve((): (), step: Step, _: &mut HandlerTransaction<Db>) -> anyhow::Result<()> {
        Ok(step.state().subscribe().wait_for(|is_open| *is_open).await.map(drop)?)
    }
    let database = Database::create().await;
    database.sagas().await;
    // Steps leave one connection free, so two run at a time.
    let pool = PoolOptions::<Db>::new().max_connections(3).connect(&database.url()).await.unwrap();
    let gate = watch::Sender::new(false);
    let steps = Saga::durable("order", Sagas::new(pool)).with_state(gate.clone());
    let saga = steps.transactional_step("reserve", reserve).build().unwrap();
    let all = async || saga.instances().list(&SagaFilter::new()).await.unwrap();
    for request in 1..=REQUESTS {
        let id = request.to_string();
        let has_begun =
            async || all().await.len() == request && gate.receiver_count() == request.min(2);
        tokio::select! {
            result = saga.run(&id, &()) => panic!("{result:?}"),
            () = eventually("it has begun", SOON, has_begun) => {}
        }
    }
    // The limit is below the step's timeout, which would free the connections.
    eventually("only the running steps are held", SOON / 2, async || {
        all().await.iter().filter(|instance| instance.is_held).count() == 2
    })
    .await;

    gate.send_replace(true);
    let _worker = saga.worker().start();
    for request in 1..=REQUESTS {
        let id = request.to_string();
        assert!(saga.run(&id, &()).await.unwrap().is_complete());
        let instance = saga.instances().find(&id).await.unwrap().unwrap();
        assert_eq!(instance.steps[0].attempts.begun, 1, "{instance:?}");
    }
}

// promise: SG-16
#[database::test]
async fn slow_step_within_default_timeout_commits_under_snapshot_isolation() {
    let database = Database::create().await;
    database.sagas().await;
    database.execute("CREATE TABLE stock (n INT); INSERT INTO stock VALUES (1)").await;
    let runs = watch::Sender::new(0);
    let mut counted = runs.subscribe();
    let step = async move |(): (), _: StepContext, tx: &mut HandlerTransaction<Db>| {
        runs.send_modify(|runs| *runs += 1);
        sqlx::raw_sql("SELECT n FROM stock").execute(&mut **tx).await?;
        // Over a third of the default lease.
        tokio::time::sleep(Duration::from_secs(22)).await;
        anyhow::Ok(())
    };
    let store = Sagas::new(database.pool_after(SNAPSHOT_ISOLATION).await);
    let saga = Saga::durable("order", store).transactional_step("reserve", step).build().unwrap();
    tokio::select! {
        result = saga.run("o-1", &()) => assert!(result.unwrap().is_complete()),
        _ = counted.wait_for(|runs| *runs > 1) => panic!("the step was rolled back"),
    }
}
