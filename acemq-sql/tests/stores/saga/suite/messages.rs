use acemq::{
    Envelope, Message, OutboxRecord, OutboxRelay, Queue, outbox::OutboxStore as _,
    saga::store::SagaStore,
};
use testkit::unique;

use super::{database, hotel::Tx, *};

fn room_wanted(queue: &str, given: u32) -> Result<[OutboxRecord; 1], HandlerError> {
    let envelope = Envelope::new("room.wanted");
    let record = OutboxRecord::new("", queue, "application/json", given.to_string(), &envelope);
    Ok([record.map_err(acemq::fatal)?])
}

fn with_a_room(store: Sagas, queue: &str) -> Numbers {
    let queue = queue.to_owned();
    let ask = async move |given: u32, _: StepContext| room_wanted(&queue, given);
    Saga::durable("order", store)
        .external_step("pay", add, nothing)
        .message_step::<u32>("room", ask.clone(), ask)
        .external_step("ship", add, nothing)
        .build()
        .unwrap()
}

// promises: SG-12, SG-13
#[database::test]
async fn message_steps_use_relay_and_resume_on_reply() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let store = database.sagas().await.outbox(outbox.clone());
    let mq = acemq::connect(format!("memory://{}", unique("trip"))).await.unwrap();
    for queue in ["rooms.wanted", "rooms.booked"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    // The hotel service is unaware of sagas, and only sets the causation id of its reply.
    let booked = mq.publisher::<u32>("", "rooms.booked");
    let hotel = mq
        .consumer::<u32>("rooms.wanted")
        .start(move |wanted: Message<u32>| {
            let booked = booked.clone();
            async move {
                // Replies immediately, to race with the saga's own write.
                booked.send(&(wanted.payload() + 10)).caused_by(wanted.envelope()).await?;
                booked.send(&(wanted.payload() + 10)).caused_by(wanted.envelope()).await?;
                Ok::<_, HandlerError>(())
            }
        })
        .await
        .unwrap();
    let saga = with_a_room(store.clone(), "rooms.wanted");
    let route = async |saga: Numbers, room: Message<u32>, tx: &mut Tx| {
        saga.route_reply(tx, room.envelope(), "room", Ok(room.payload())).await
    };
    let replies = mq.consumer::<u32>("rooms.booked").concurrency(4).with_state(saga.clone());
    let replies = replies.start_in_transaction(database.idempotency().await, route).await.unwrap();
    let relay = OutboxRelay::builder(&mq, outbox).start();
    let worker = saga.worker().start();
    let results = futures(20, |id| {
        let saga = saga.clone();
        async move { saga.run(&format!("o-{id}"), &id).await.unwrap() }
    });
    for (id, result) in results.await.into_iter().enumerate() {
        assert_eq!(result.output(), Some(&(id as u32 + 12)), "{result}");
    }
    // The second reply to each instance is ignored without an error.
    eventually("all replies are handled", SOON, async || replies.counters().acknowledged == 40)
        .await;
    assert_eq!(log.lines_with(&["saga reply", "Duplicate"]).len(), 20);
    worker.close().await.unwrap();
    relay.close().await.unwrap();
    drop((hotel, replies));
    mq.close().await.unwrap();
}

/// Runs the futures concurrently.
async fn futures<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    count: u32,
    run: impl Fn(u32) -> F,
) -> Vec<T> {
    let tasks: Vec<_> = (0..count).map(|n| tokio::spawn(run(n))).collect();
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.unwrap());
    }
    results
}

// promise: SG-12
#[database::test]
async fn outbox_message_commits_with_saga_state() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let store = database.sagas().await.outbox(outbox.clone());
    let held = insert(&store, "1", LEASE).await;
    let mut write = acemq::saga::store::SagaWrite::new(
        SagaStatus::Waiting,
        "{}",
        acemq::saga::store::SagaNext::After(LEASE),
    );
    write.records = vec![crate::support::record("r-1")];
    // A write with a lost claim.
    let lost = acemq::saga::store::SagaClaim::new("s/1", "another's");
    assert!(!store.write(&lost, &write).await.unwrap());
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
    assert!(store.write(&held.claim, &write).await.unwrap());
    assert_eq!(outbox.pending_count().await.unwrap(), 1);

    // If the record cannot be added, the state is not written either.
    let held = insert(&store, "2", LEASE).await;
    database.execute("DROP TABLE acemq_outbox").await;
    store.write(&held.claim, &write).await.unwrap_err();
    let found = store.find("s/2").await.unwrap().unwrap();
    assert_eq!((found.status, found.is_held), (SagaStatus::Running, true));
}

#[database::test]
async fn step_reusing_message_id_fails_and_sends_nothing() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let ask = async |_: u32, _: StepContext| {
        anyhow::Ok(["rooms", "audit"].map(|key| crate::support::record_to("17", key)))
    };
    let saga: Numbers = Saga::durable("order", database.sagas().await.outbox(outbox.clone()))
        .message_step("room", ask, ask)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert!(result.to_string().contains("another message"), "{result}");
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
}
