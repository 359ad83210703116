//! Every path of an event, against everything that an event can declare, with default settings.
//!
//! A new way to publish or read a payload adds a [`Path`] to a row of [`TABLE`]. If it behaves like
//! none of them, it gets a row of its own, with the reason.

use tokio::time::sleep;

use super::{
    columns::{Column, SETTLED},
    paths::{NotedInConfidence, Path, Reader, Scene, TEXT, Writer},
};
use crate::support::Broker;

struct Row {
    paths: &'static [Path],
    /// In the order of [`Column::ALL`].
    cells: &'static str,
}

const TABLE: [Row; 9] = [
    Row {
        paths: &[Path::Writer(Writer::Send), Path::Writer(Writer::EventPublisher)],
        cells: "used | used | used | `Config` | used | used | run",
    },
    // The relay may be another process, which has no interceptors.
    Row {
        paths: &[
            Path::Writer(Writer::Record),
            Path::Writer(Writer::Timer),
            Path::Writer(Writer::Recurring),
        ],
        cells: "used | used | used | `Config` | used | used | bypassed",
    },
    // From here on, a path takes any payload. It recognizes an event only by its client's codecs.
    Row {
        paths: &[
            Path::Writer(Writer::Publisher),
            Path::Writer(Writer::Queue),
            Path::Writer(Writer::Scheduler),
            Path::Writer(Writer::Request),
        ],
        cells: "`Encode` | `Encode` | warning | ignored | ignored | ignored | run",
    },
    // Switching to the event's codec would make an older replica park the messages.
    Row {
        paths: &[
            Path::Writer(Writer::Run),
            Path::Writer(Writer::Through),
            Path::Writer(Writer::Along),
            Path::Writer(Writer::Step),
            Path::Writer(Writer::JoinedStep),
        ],
        cells: "`Config` | warning | warning | ignored | ignored | ignored | run",
    },
    // Its output is an outbox record.
    Row {
        paths: &[Path::Writer(Writer::StepInTransaction)],
        cells: "`Config` | warning | warning | ignored | ignored | ignored | bypassed",
    },
    // An interceptor that rewrites or checks routing keys would break the replies.
    Row {
        paths: &[Path::Writer(Writer::Reply)],
        cells: "`Config` | warning | warning | ignored | ignored | ignored | bypassed",
    },
    // It encodes nothing. Checking the client's codec would refuse the other format of a rollout.
    Row {
        paths: &[Path::Writer(Writer::Forward)],
        cells: "kept | kept | kept | kept | kept | ignored | run",
    },
    Row {
        paths: &[Path::Reader(Reader::Subscription), Path::Reader(Reader::OnDeadLetter)],
        cells: "used | used | used | `Config` | – | – | –",
    },
    // Its queue may hold JSON, so it starts.
    Row {
        paths: &[
            Path::Reader(Reader::Consumer),
            Path::Reader(Reader::InTransaction),
            Path::Reader(Reader::Deliveries),
            Path::Reader(Reader::Batch),
            Path::Reader(Reader::Responder),
            Path::Reader(Reader::JoinedStep),
            STREAM,
        ],
        cells: "warning | warning | warning | ignored | – | – | –",
    },
];

/// The memory broker has no streams, so this path needs RabbitMQ and the real clock.
const STREAM: Path = Path::Reader(Reader::Stream);

async fn check(is_selected: impl Fn(Path) -> bool, broker: impl Fn() -> Broker) {
    let mut wrong = Vec::new();
    for row in &TABLE {
        for (column, expected) in Column::ALL.into_iter().zip(row.cells.split(" | ")) {
            for &path in row.paths.iter().filter(|path| is_selected(**path)) {
                let found = column.observe(path, &broker()).await;
                if found != expected {
                    wrong.push(format!("{path:?}, {column:?}: {found}, expected {expected}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn publishing_paths_match_table() {
    check(|path| matches!(path, Path::Writer(_)), Broker::memory).await;
}

#[tokio::test(start_paused = true)]
async fn client_without_codec_publishes_no_confidential_event_as_plaintext() {
    let mut exposing = Vec::new();
    for &path in TABLE.iter().flat_map(|row| row.paths) {
        let Path::Writer(writer) = path else { continue };
        let broker = Broker::memory();
        let (mq, encoding) = (broker.client().await, Column::Encrypted.client(&broker).await);
        let mut scene = Scene::new(&mq, encoding, true).await;
        let outcome = writer.publish::<NotedInConfidence>(&mut scene).await;
        sleep(SETTLED).await;

        let published = broker.memory.as_ref().unwrap().published();
        if published.iter().any(|message| String::from_utf8_lossy(message.body()).contains(TEXT)) {
            exposing.push(writer);
            continue;
        }
        // A step or responder fails later, and its input is dead-lettered.
        let reasons =
            published.iter().filter_map(|message| message.envelope().error().map(str::to_owned));
        let mut errors = outcome.err().map(|error| error.to_string()).into_iter().chain(reasons);
        assert!(
            writer == Writer::Forward || errors.any(|error| error.contains("codec")),
            "{writer:?}"
        );
    }
    assert_eq!(exposing, []);
}

#[tokio::test(start_paused = true)]
async fn reading_paths_match_table() {
    check(|path| matches!(path, Path::Reader(_)) && path != STREAM, Broker::memory).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stream_matches_table() {
    let check = async |broker: Broker| check(|path| path == STREAM, || broker.clone()).await;
    Broker::rabbitmq(testkit::amqp4_url()).run(check).await;
}
