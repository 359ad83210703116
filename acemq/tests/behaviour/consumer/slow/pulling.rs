//! A reader of `deliveries` through crashes, a cut connection and SIGTERM.

use std::{
    collections::BTreeSet,
    env,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use acemq::{Queue, connection::StopAsked, consume::Deliveries};
use futures_util::{FutureExt as _, StreamExt as _};
use testkit::{Proxy, Signal};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

use super::fixture::{Fixture, SOON};
use crate::support::Broker;

const URL: &str = "ACEMQ_TEST_PULL_URL";
const QUEUE: &str = "ACEMQ_TEST_PULL_QUEUE";

const JOBS: u32 = 5_000;
/// The reader works on these jobs until the fault has happened.
const CUT_AT: u32 = 1_500;
const SIGTERM_AT: u32 = 3_000;
const POISON: u32 = 3;

/// The test binary, running the calling test as a service.
struct Replica {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Replica {
    /// The URL and queue, if this process is a replica.
    fn settings() -> Option<(String, String)> {
        env::var(URL).ok().zip(env::var(QUEUE).ok())
    }

    fn start(url: &str, queue: &str) -> Self {
        let mut command = Command::from(testkit::rerun_this_test());
        command.env(URL, url).env(QUEUE, queue).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, output }
    }

    /// The next job that it has done; `None` once it has exited.
    async fn next_job(&mut self) -> Option<u32> {
        while let Some(line) = timeout(SOON, self.output.next_line()).await.unwrap().unwrap() {
            if let Some((_, job)) = line.split_once("did job ") {
                return Some(job.parse().unwrap());
            }
        }
        None
    }

    async fn jobs_through(&mut self, last: u32) -> Vec<u32> {
        let mut jobs = Vec::new();
        while jobs.last() != Some(&last) {
            jobs.push(self.next_job().await.expect("the replica has exited"));
        }
        jobs
    }

    async fn terminate(mut self) -> ExitStatus {
        testkit::signal(self.child.id().unwrap(), Signal::TERM);
        assert_eq!(self.next_job().await, None, "it began a job after the signal");
        self.child.wait().await.unwrap()
    }
}

async fn fill(fixture: &Fixture, jobs: u32) {
    let publisher = fixture.mq.publisher::<u32>("", &fixture.queue);
    publisher.send_all(&Vec::from_iter(0..jobs)).await.unwrap();
}

/// The manual's loop, inside `serving`.
async fn work(mut jobs: Deliveries<u32>, stop: StopAsked) -> acemq::Result<()> {
    let (consumer, stop) = (jobs.consumer(), stop.shared());
    let mut until_stop = jobs.by_ref().take_until(stop.clone());
    while let Some((job, acker)) = until_stop.next().await {
        println!("did job {}", job.payload());
        match *job.payload() {
            CUT_AT => {
                while consumer.counters().losses == 0 {
                    sleep(Duration::from_millis(10)).await;
                }
            }
            SIGTERM_AT => stop.clone().await,
            _ => {}
        }
        acker.ack();
    }
    jobs.close().await
}

async fn assert_order_through_cut_and_sigterm(url: fn() -> String) {
    if let Some((url, queue)) = Replica::settings() {
        let mq = acemq::connect(url).await.unwrap();
        let running = mq.run_until_signal();
        let jobs = mq.consumer(queue).deliveries().await.unwrap();
        return running.serving(|stop| work(jobs, stop)).await.unwrap();
    }
    let run = async |broker: Broker| {
        let fixture = Fixture::new(&broker).await;
        fill(&fixture, JOBS).await;
        let mut proxy = Proxy::in_front_of(&broker.url).await;
        let mut replica = Replica::start(&proxy.url_for(&broker.url), &fixture.queue);
        assert_eq!(replica.jobs_through(CUT_AT).await, Vec::from_iter(0..=CUT_AT));

        proxy.cut().await;
        fixture.eventually_consumers(0).await;
        proxy.restore().await;
        // It steps back once, to the first job whose ack the cut has lost.
        let resumed = replica.jobs_through(SIGTERM_AT).await;
        assert!((CUT_AT - 20..=CUT_AT).contains(&resumed[0]), "{}", resumed[0]);
        assert_eq!(resumed, Vec::from_iter(resumed[0]..=SIGTERM_AT));

        assert!(replica.terminate().await.success());
        fixture.eventually_ready(&fixture.queue, (JOBS - SIGTERM_AT - 1).into()).await;
        let mut replica = Replica::start(&broker.url, &fixture.queue);
        assert_eq!(replica.jobs_through(JOBS - 1).await, Vec::from_iter(SIGTERM_AT + 1..JOBS));

        assert!(replica.terminate().await.success());
        fixture.eventually_consumers(0).await;
        for queue in [fixture.queue.clone(), fixture.dead_letters(), fixture.parked()] {
            assert_eq!(fixture.ready(&queue).await, 0, "{queue}");
        }
        fixture.mq.close().await.unwrap();
    };
    Broker::rabbitmq(url()).run(run).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn reader_keeps_order_and_loses_nothing_through_cut_and_sigterm() {
    assert_order_through_cut_and_sigterm(testkit::amqp4_url).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn reader_keeps_order_and_loses_nothing_through_cut_and_sigterm_on_rabbitmq_3() {
    assert_order_through_cut_and_sigterm(testkit::amqp_url).await;
}

/// The panic unwinds the reader, which drops its `Acker` and its stream, and ends the process.
// promise: RT-6
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn message_that_crashes_reader_is_dead_lettered_alone() {
    if let Some((url, queue)) = Replica::settings() {
        let mq = acemq::connect(url).await.unwrap();
        let mut jobs = mq.consumer::<u32>(queue).crash_limit(5).deliveries().await.unwrap();
        while let Some((job, acker)) = jobs.next().await {
            assert_ne!(*job.payload(), POISON);
            println!("did job {}", job.payload());
            acker.ack();
        }
        return;
    }
    let run = async |broker: Broker| {
        let fixture = Fixture::new(&broker).await;
        fill(&fixture, 30).await;
        let mut done = BTreeSet::new();
        let mut crashes = 0;
        let mut replica = Replica::start(&broker.url, &fixture.queue);
        while done.len() < 29 || fixture.ready(&fixture.dead_letters()).await == 0 {
            match timeout(Duration::from_millis(100), replica.next_job()).await {
                Ok(Some(job)) => _ = done.insert(job),
                Ok(None) => {
                    crashes += 1;
                    assert!(crashes < 10, "the crashes do not end");
                    replica = Replica::start(&broker.url, &fixture.queue);
                }
                Err(_) => {}
            }
        }
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.payload(), &POISON.to_string());
        let reason = "the process crashed 5 times while this message was in flight";
        assert_eq!(dead.envelope().error(), Some(reason));
        assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
        fixture.mq.close().await.unwrap();
    };
    let bounded = async |broker| timeout(4 * SOON, run(broker)).await.unwrap();
    Broker::rabbitmq(testkit::amqp4_url()).run(bounded).await;
}

/// How a reader's process ends at the poison.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Kill,
    /// The reader's task panics, and `main` then closes the client.
    Panic,
    /// The reader returns an error, which drops its `Acker` and its stream.
    Error,
    /// The reader drops the `Acker`, as when a deploy cancels a long job.
    Shutdown,
}

/// Starts a reader with default settings 25 times, and then one that survives the poison. Returns the
/// dead letters.
async fn dead_letters_after(ending: Ending) -> Vec<u32> {
    let broker = Broker::memory();
    let memory = broker.memory.as_ref().unwrap();
    let fixture = Fixture { mq: broker.client().await, queue: "jobs".to_owned() };
    fixture.mq.declare_queue(&Queue::new("jobs").dead_letters().delivery_limit(20)).await.unwrap();
    fill(&fixture, 30).await;
    let mut done = BTreeSet::new();
    for start in 0..=25 {
        let mq = broker.client().await;
        let mut jobs = mq.consumer::<u32>("jobs").deliveries().await.unwrap();
        while let Ok(Some((job, acker))) = timeout(4 * SOON, jobs.next()).await {
            sleep(Duration::from_millis(10)).await;
            if *job.payload() != POISON || start == 25 {
                done.insert(job.into_payload());
                acker.ack();
                continue;
            }
            match ending {
                Ending::Kill => memory.drop_connections(),
                Ending::Panic => {
                    let crash = async move {
                        let _acker = acker;
                        panic!("a bug");
                    };
                    tokio::spawn(crash).await.unwrap_err();
                }
                Ending::Error | Ending::Shutdown => drop(acker),
            }
            break;
        }
        // The consumer sees the answer before it sees how the reader ends.
        sleep(Duration::from_millis(1)).await;
        if ending == Ending::Error {
            drop(jobs);
        }
        mq.close().await.unwrap();
    }
    let dead = memory.messages("jobs.dlq").await.unwrap();
    let dead = Vec::from_iter(dead.into_iter().map(acemq::Message::into_payload));
    done.extend(&dead);
    assert_eq!(done, BTreeSet::from_iter(0..30), "{ending:?}");
    dead
}

// promise: RT-6
#[tokio::test(start_paused = true)]
async fn kills_and_panics_of_reader_count_as_crashes() {
    for ending in [Ending::Kill, Ending::Panic] {
        assert_eq!(dead_letters_after(ending).await, [POISON], "{ending:?}");
    }
}

// promise: RT-6
#[tokio::test(start_paused = true)]
async fn errors_that_end_reader_count_as_crashes() {
    assert_eq!(dead_letters_after(Ending::Error).await, [POISON]);
}

// promise: RT-6
#[tokio::test(start_paused = true)]
async fn shutdowns_of_reader_dead_letter_nothing() {
    assert_eq!(dead_letters_after(Ending::Shutdown).await, [0_u32; 0]);
}
