//! Requests whose caller has timed out.

use std::time::Duration;

use acemq::{ErrorKind, HandlerError, Message, idempotency::MemoryIdempotencyStore};
use futures_util::future::join_all;
use testkit::eventually;
use tokio::time::sleep;

use super::fixture::{Fixture, shout};
use crate::{consumer::fixture::SOON, support::Broker};

const TIMEOUT: Duration = Duration::from_secs(2);

async fn slow(request: Message<String>) -> Result<String, HandlerError> {
    sleep(Duration::from_millis(100)).await;
    shout(request).await
}

#[tokio::test(start_paused = true)]
async fn skip_abandoned_answers_new_requests_behind_a_backlog() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let requester = fixture.mq.requester().timeout(TIMEOUT).skip_abandoned().await.unwrap();
    let (requests, payload) = (fixture.requests(&requester), "r".to_owned());
    let ask = |id: u32| requests.request(&payload).id(id.to_string()).into_future();
    for abandoned in join_all((0..300).map(ask)).await {
        assert_eq!(abandoned.unwrap_err().kind(), ErrorKind::Timeout);
    }
    sleep(Duration::from_secs(6)).await;

    let builder = fixture.mq.consumer::<String>(&*fixture.queue);
    let responder = builder.idempotent(MemoryIdempotencyStore::new()).respond(slow).await.unwrap();
    // A skipped request has not used up its id.
    assert_eq!(ask(0).await.unwrap(), "R");
    assert_eq!((responder.counters().expired, responder.counters().answered), (300, 1));
    assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn request_within_the_clock_skew_or_without_a_deadline_is_handled() {
    for (skips, late) in [(true, 4), (false, 3_600)] {
        let fixture = Fixture::new(&Broker::memory()).await;
        let builder = fixture.mq.requester().timeout(TIMEOUT);
        let requester = if skips { builder.skip_abandoned() } else { builder }.await.unwrap();
        fixture.requests(&requester).request(&"r".to_owned()).await.unwrap_err();
        sleep(Duration::from_secs(late)).await;
        let responder = fixture.shouter().await;
        eventually("it is answered", SOON, async || responder.counters().answered == 1).await;
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn replayed_request_is_handled_after_its_deadline() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let requester = fixture.mq.requester().timeout(TIMEOUT).skip_abandoned().await.unwrap();
    let fails =
        async |_: Message<String>| Err::<String, _>(HandlerError::from(acemq::fatal("a bug")));
    let failing = fixture.mq.consumer::<String>(&*fixture.queue).respond(fails).await.unwrap();
    fixture.requests(&requester).request(&"r".to_owned()).await.unwrap_err();
    sleep(Duration::from_secs(3_600)).await;
    failing.close().await.unwrap();

    let responder = fixture.shouter().await;
    assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 1);
    eventually("it is answered", SOON, async || responder.counters().answered == 1).await;
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn skipped_requests_warn_once_a_minute_with_both_clocks() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let warnings = || log.lines_with(&["WARN", "requester_deadline=", "responder_time="]);
    let requester = fixture.mq.requester().timeout(TIMEOUT).skip_abandoned().await.unwrap();
    let (requests, payload) = (fixture.requests(&requester), "r".to_owned());
    let responder = fixture.shouter().await;
    // Each round takes 25 seconds.
    for (round, expected) in (1..).zip([1, 1, 1, 2]) {
        responder.consumer().pause().await.unwrap();
        join_all([(); 5].map(|()| requests.request(&payload).into_future())).await;
        sleep(Duration::from_secs(23)).await;
        responder.consumer().resume().await.unwrap();
        eventually("they are skipped", SOON, async || responder.counters().expired == 5 * round)
            .await;
        assert_eq!(warnings().len(), expected, "{:?}", warnings());
    }
    fixture.mq.close().await.unwrap();
}
