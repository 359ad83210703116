//! Runs two replicas of the example, kills and upgrades them, and books, confirms and cancels at random.

use std::{
    cell::{Cell, RefCell},
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};
use testkit::eventually;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};

use crate::support::example;

const SOON: Duration = Duration::from_secs(120);
const BOOKINGS: u64 = 60;
const KILLS: usize = 8;
/// The time between kills, and the period over which the guests arrive, in milliseconds.
const LIFE: std::ops::Range<u64> = 200..600;
const ARRIVALS: std::ops::Range<u64> = 0..3_000;

struct Replica {
    process: Child,
    address: SocketAddr,
}

impl Replica {
    fn start(program: &Path, directory: &Path, is_upgraded: bool) -> Self {
        let mut process = Command::new(program)
            .args(["--listen", "127.0.0.1:0", "--lease", "1s", "--answer-within", "4s"])
            .arg("--directory")
            .arg(directory)
            .args(is_upgraded.then_some("--loyalty-points"))
            .stdout(Stdio::piped())
            .spawn()
            .expect("run the example");
        let mut line = String::new();
        let output = process.stdout.as_mut().expect("its output");
        BufReader::new(output).read_line(&mut line).expect("its first line");
        let address = line.trim().strip_prefix("listening on ").expect(&line);
        Self { process, address: address.parse().expect(address) }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

struct Hotel {
    replicas: RefCell<Vec<Replica>>,
    requests: Cell<usize>,
    program: PathBuf,
    directory: tempfile::TempDir,
}

impl Hotel {
    fn open() -> Self {
        let program = example("booking");
        let directory = tempfile::tempdir().expect("a directory");
        let replicas = [0, 1].map(|_| Replica::start(&program, directory.path(), false));
        Self { replicas: RefCell::new(replicas.into()), requests: Cell::new(0), program, directory }
    }

    /// Kills the replicas in turn. From halfway on, they restart as the next release.
    async fn kill_and_deploy(&self, mut random: Rng) {
        for kill in 0..KILLS {
            sleep(Duration::from_millis(random.u64(LIFE))).await;
            drop(self.replicas.borrow_mut().remove(0));
            let program = self.program.clone();
            let directory = self.directory.path().to_owned();
            let start = move || Replica::start(&program, &directory, kill >= KILLS / 2);
            let replica = tokio::task::spawn_blocking(start).await.expect("a start");
            self.replicas.borrow_mut().push(replica);
        }
    }

    /// Repeats a request on alternating replicas until one gives a definite answer.
    async fn request(&self, request: &str, body: Value) -> (u16, String) {
        let mut answer = None;
        eventually(request, SOON, async || {
            let turn = self.requests.replace(self.requests.get() + 1);
            let addresses =
                Vec::from_iter(self.replicas.borrow().iter().map(|replica| replica.address));
            answer = send(addresses[turn % addresses.len()], request, &body).await;
            answer.as_ref().is_some_and(|(status, _)| *status < 500)
        })
        .await;
        answer.expect("an answer")
    }

    async fn database(&self, file: &str) -> SqlitePool {
        let options = SqliteConnectOptions::new().filename(self.directory.path().join(file));
        SqlitePool::connect_with(options).await.expect(file)
    }
}

/// Returns `None` if the replica was killed before it had answered.
async fn send(address: SocketAddr, request: &str, body: &Value) -> Option<(u16, String)> {
    let body = body.to_string();
    let request = format!(
        "{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// A booking, and whether the answers to its requests have promised that it completes.
struct Guest {
    id: String,
    rooms: i64,
    cents: i64,
    is_whole: bool,
}

/// Books, and then sends an approval, the hotel's answers and a cancellation in random order. Each
/// may be missing or repeated.
async fn guest(hotel: &Hotel, id: String, mut random: Rng) -> Guest {
    sleep(Duration::from_millis(random.u64(ARRIVALS))).await;
    let rooms = random.i64(1..=3);
    let cents = random.i64(1..150_000);
    let card = if random.u8(0..12) == 0 { "expired" } else { "visa" };
    let stay = json!({ "rooms": rooms, "cents": cents, "card": card });
    assert_eq!(hotel.request(&format!("PUT /bookings/{id}"), stay).await.0, 200);

    let mut is_whole = card == "visa";
    let mut events = Vec::new();
    for room in 1..=rooms {
        let is_confirmed = random.u8(0..15) != 0;
        let deliveries = if random.u8(0..15) == 0 { 0 } else { random.usize(1..=2) };
        is_whole &= is_confirmed && deliveries > 0;
        let answer = json!({ "booking": id, "room": room, "is_confirmed": is_confirmed });
        events.extend(vec![("POST /webhooks/hotel".to_owned(), answer); deliveries]);
    }
    if random.u8(0..8) == 0 {
        is_whole &= cents < 100_000;
    } else {
        events.push((format!("POST /bookings/{id}/approval"), Value::Null));
    }
    if random.u8(0..3) == 0 {
        events.push((format!("POST /bookings/{id}/cancellation"), Value::Null));
    }
    random.shuffle(&mut events);
    for (request, body) in events {
        sleep(Duration::from_millis(random.u64(0..250))).await;
        match (request.ends_with("cancellation"), hotel.request(&request, body).await) {
            (true, (200, _)) | (false, (410, _)) => is_whole = false,
            (true, (409, _)) | (false, (200, _)) => {}
            (_, answer) => panic!("{request}: {answer:?}"),
        }
    }
    Guest { id, rooms, cents, is_whole }
}

async fn crash_test(seed: u64) {
    let hotel = Hotel::open();
    let mut random = Rng::with_seed(seed);
    let chaos = hotel.kill_and_deploy(random.fork());
    let guests = (0..BOOKINGS).map(|number| guest(&hotel, format!("b-{number}"), random.fork()));
    let (mut guests, ()) = tokio::join!(join_all(guests), chaos);
    // On a slow machine, all the others may have begun before the deploy.
    guests.push(guest(&hotel, "last".to_owned(), random).await);

    let service = hotel.database("booking.sqlite").await;
    let bank = hotel.database("bank.sqlite").await;
    let unfinished = "SELECT count(*) FROM acemq_saga WHERE due_at IS NOT NULL";
    eventually("all bookings end", SOON, async || number(&service, unfinished, "").await == 0)
        .await;
    for Guest { id, rooms, cents, is_whole } in &guests {
        let (_, progress) = hotel.request(&format!("GET /bookings/{id}"), Value::Null).await;
        let status = if *is_whole { r#""completed""# } else { r#""compensated""# };
        assert!(progress.contains(status), "seed {seed}: {id} is {progress}");
        let found = [
            number(&bank, "SELECT sum(cents) FROM charges WHERE key LIKE '%/' || $1 || '/%'", id)
                .await,
            number(&service, "SELECT sum(rooms) FROM holds WHERE booking = $1", id).await,
            number(&service, "SELECT sum(points) FROM points WHERE booking = $1", id).await,
            number(&service, "SELECT count(*) FROM tickets WHERE booking = $1", id).await,
        ];
        let is_upgraded = "SELECT saga = 'booking-2' FROM bookings WHERE id = $1";
        let points = number(&service, is_upgraded, id).await * (cents / 100);
        let expected = if *is_whole { [*cents, *rooms, points, 1] } else { [0; 4] };
        assert_eq!(found, expected, "seed {seed}: {id} is {progress}");
    }
    let owed: i64 = guests.iter().filter(|guest| guest.is_whole).map(|guest| guest.cents).sum();
    assert_eq!(number(&bank, "SELECT sum(cents) FROM charges", "").await, owed, "seed {seed}");
    assert_eq!(number(&service, "SELECT count(DISTINCT saga) FROM acemq_saga", "").await, 2);
    let with = "SELECT count(*) FROM acemq_saga WHERE instr(status || state, $1)";
    for ending in ["COMPLETED", "cancelled: the guest asked", "the wait timed out"] {
        assert!(number(&service, with, ending).await > 0, "seed {seed}: no booking has {ending:?}");
    }
}

async fn number(pool: &SqlitePool, query: &'static str, parameter: &str) -> i64 {
    let found: Option<i64> =
        sqlx::query_scalar(query).bind(parameter).fetch_one(pool).await.expect(query);
    found.unwrap_or_default()
}

// promise: SG-17
#[tokio::test]
async fn kills_and_deploy_leave_each_booking_whole_or_undone() {
    crash_test(1).await;
}

mod soak {
    // promise: SG-17
    #[tokio::test]
    async fn other_seeds_leave_each_booking_whole_or_undone() {
        for seed in 2..7 {
            super::crash_test(seed).await;
        }
    }
}
