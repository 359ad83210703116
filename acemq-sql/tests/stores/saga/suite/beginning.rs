use acemq::saga::SagaBegun;

use super::*;

// promise: SG-5
#[database::test]
async fn saga_result_is_visible_to_other_process() {
    let database = Database::create().await;
    let store = database.sagas().await;
    let saga = three_steps(store.clone());
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!((result.output(), result.completed().len()), (Some(&4), 3));
    let other = Sagas::new(database.another_pool().await);
    assert_eq!(three_steps(other.clone()).run("o-1", &1).await.unwrap().output(), Some(&4));
    let refused = three_steps(other.clone()).run("o-1", &9).await.unwrap_err();
    assert_eq!(refused.kind(), acemq::ErrorKind::Conflict);
    let instance = SagaInstances::of("order", &other).find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.status, SagaStatus::Completed);
    assert_eq!(instance.step("reserve").unwrap().made.as_deref(), Some("3"));
    assert!(instance.step("pay").unwrap().attempts.first_at.is_some());
}

// promise: SG-6
#[database::test]
async fn begin_in_transaction_exists_only_on_commit() {
    let database = Database::create().await;
    database.execute("CREATE TABLE effects (id VARCHAR(64) NOT NULL)").await;
    database.sagas().await;
    // The table has not been inspected yet, so the first use is inside the transaction.
    let store = Sagas::new(database.pool.clone());
    let saga = three_steps(store.clone());
    let effect = async |transaction: &mut sqlx::Transaction<'_, Db>, id: &str| {
        let sql = format!("INSERT INTO effects (id) VALUES ('{id}')");
        sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(&mut **transaction).await.unwrap();
    };
    let mut transaction = database.pool.begin().await.unwrap();
    effect(&mut transaction, "rolled back").await;
    assert_eq!(saga.begin(&mut transaction, "o-1", &1).await.unwrap(), SagaBegun::New);
    transaction.rollback().await.unwrap();
    assert_eq!(database.count("acemq_saga").await, 0);

    let mut transaction = database.pool.begin().await.unwrap();
    assert_eq!(saga.begin(&mut transaction, "o-1", &1).await.unwrap(), SagaBegun::New);
    // A repeat is harmless and reported, and the transaction stays usable.
    let again = saga.begin(&mut transaction, "o-1", &50).await.unwrap();
    assert_eq!(again, SagaBegun::AlreadyThere);
    effect(&mut transaction, "committed").await;
    transaction.commit().await.unwrap();
    let _worker = saga.worker().start();
    saga.wake();
    let instance = until(&store, "o-1", SagaStatus::Completed).await;
    assert_eq!(instance.input, "1");

    let mut transaction = database.pool.begin().await.unwrap();
    let again = saga.begin(&mut transaction, "o-1", &50).await.unwrap();
    assert_eq!(again, SagaBegun::AlreadyThere);
    effect(&mut transaction, "afterwards").await;
    transaction.commit().await.unwrap();
    assert_eq!(database.count("effects").await, 2);
}

// promise: SG-5
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_in_several_processes_share_instances() {
    let database = Database::create().await;
    let store = database.sagas().await;
    let other = Sagas::new(database.another_pool().await);
    let saga = three_steps(store.clone());
    for id in 0..60 {
        assert_eq!(saga.start(&format!("o-{id}"), &id).await.unwrap(), SagaBegun::New);
    }
    let workers = [three_steps(store.clone()), three_steps(other)]
        .map(|saga| saga.worker().concurrency(4).start());
    let counters = || workers.each_ref().map(acemq::saga::SagaWorker::counters);
    eventually("all are complete, and counted", SOON, async || {
        counters().iter().map(|it| it.completed).sum::<u64>() == 60
    })
    .await;
    assert_eq!(database.count("acemq_saga WHERE status = 'COMPLETED'").await, 60);
    let counters = counters();
    assert_eq!(counters.iter().map(|it| it.lost + it.failed).sum::<u64>(), 0, "{counters:?}");
    for worker in workers {
        worker.close().await.unwrap();
    }
}
