//! Page times and memory with 10,000 and 100,000 dead letters. See docs/operations/console.md.

use std::{
    fs,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use super::{
    running::Console,
    scene::{Scene, letter},
};

const ROUNDS: usize = 101;
const INDEXING_TIMEOUT: Duration = Duration::from_secs(1_200);

/// A console that has indexed `count` messages of about 1 KiB.
async fn indexed(count: u64) -> (Scene, Console) {
    let scene = Scene::new("benchmark").await.expect("ACEMQ_TEST_AMQP4_URL");
    let padded = |number| {
        let body = format!(r#"{{"order":{number},"note":"{}"}}"#, "lorem ipsum ".repeat(83));
        (letter(number).0, body.into_bytes())
    };
    for first in (0..count).step_by(10_000) {
        scene.fail((first..first + 10_000).map(padded)).await;
    }
    let (start, console) = (Instant::now(), Console::start(&mut scene.command(&[])).await);
    let snapshot = format!("Snapshot of {},000 messages", count / 1_000);
    while !console.get(&scene.page).await.body.contains(&snapshot) {
        assert!(start.elapsed() < INDEXING_TIMEOUT, "the queue was not indexed");
        sleep(Duration::from_millis(250)).await;
    }
    println!("indexed {count} in {:.1?}, peak memory {} MB", start.elapsed(), peak_mb(&console));
    (scene, console)
}

fn peak_mb(console: &Console) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", console.process.id()));
    let status = status.expect("Linux's /proc");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("VmHWM");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") * 1_024 / 1_000_000
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, which takes minutes"]
async fn list_pages_and_memory_at_ten_times_the_dead_letters() {
    let sides = [indexed(10_000).await, indexed(100_000).await];
    for (name, queries) in [
        ("first page", ["", ""]),
        ("last page", ["?after=51"; 2]),
        ("one reason", ["?reason=order+*+timed+out"; 2]),
        ("search, a third match", ["?search=timed+out"; 2]),
        ("search, one match", ["?search=o-9999+timed"; 2]),
    ] {
        let mut times = [Vec::new(), Vec::new()];
        // Alternating, so that other load on the machine affects both sides alike.
        for side in (0..2 * ROUNDS).map(|turn| (turn + turn / 2) % 2) {
            let ((scene, console), start) = (&sides[side], Instant::now());
            let page = console.get(&format!("{}{}", scene.page, queries[side])).await;
            times[side].push(start.elapsed());
            assert!(page.body.contains("data-row"), "{}", page.body);
        }
        let [small, large] = times.map(|mut times| *times.select_nth_unstable(ROUNDS / 2).1);
        println!("{name}: {small:.1?} and {large:.1?}, ratio {:.2}", large.div_duration_f64(small));
    }
    for (scene, console) in sides {
        let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
        let start = Instant::now();
        console.post(&format!("{replay}/confirm"), "").await;
        while console.get(&replay).await.body.contains("badge running") {
            assert!(start.elapsed() < INDEXING_TIMEOUT, "the replay did not end");
            sleep(Duration::from_millis(250)).await;
        }
        console.until(&replay, "badge done").await;
        println!("replayed all in {:.1?}, peak memory {} MB", start.elapsed(), peak_mb(&console));
        scene.close().await;
    }
}
