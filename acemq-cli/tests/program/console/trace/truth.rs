//! Compares every claim of a trace with what has really happened to a booking.

use std::{collections::BTreeMap, time::SystemTime};

use acemq::management::Management;
use serde_json::Value;
use testkit::eventually;
use tokio::task::block_in_place;

use super::{
    Story,
    hotel::{Booking, Fate, Hotel},
};
use crate::{console::PATIENCE, support::Run as _, times::parse_rfc3339};

struct Truth {
    fate: Fate,
    /// Its states. One is `unknown` only if nothing records it.
    outline: &'static str,
    /// What a saga's steps and compensations did.
    history: &'static str,
    headline: &'static str,
    /// The queue in which, or in whose partitions or delay queues, its messages wait.
    waits_in: &'static [&'static str],
    /// Whether the dead letters of others could be its own.
    needs_dead_letters: bool,
}

const fn truth(fate: Fate, outline: &'static str, headline: &'static str) -> Truth {
    Truth { fate, outline, history: "", headline, waits_in: &[], needs_dead_letters: false }
}

const fn doubtful(fate: Fate, outline: &'static str, headline: &'static str) -> Truth {
    Truth { needs_dead_letters: true, ..truth(fate, outline, headline) }
}

const UNRECORDED_RUN: &str = "invoices: published, invoices.check unknown, \
    invoices.render unknown, invoices.archive unknown";

const TRUTHS: [Truth; 20] = [
    truth(Fate::Billed, "bill.due: published, billing handled", "is handled in queue billing"),
    Truth {
        waits_in: &["billing"],
        ..truth(
            Fate::BankDown,
            "bill.due: published, billing retrying",
            "is retrying in queue billing: due in",
        )
    },
    doubtful(Fate::Declined, "bill.due: published, billing dead-lettered", "the card was declined"),
    truth(Fate::Reminded, "bill.due: published, billing handled", "is handled"),
    truth(Fate::ToRemind, "bill.due: scheduled", "due in 5"),
    truth(Fate::Shipped, "gift.packed: published, ship handled", "is handled in queue ship"),
    Truth {
        waits_in: &["ship", "ship"],
        ..doubtful(
            Fate::NoCourier,
            "gift.packed: published, ship not handled yet\n\
             gift.packed: published, ship not handled yet",
            "ship.p# has 2 held by its ordered consumer",
        )
    },
    doubtful(Fate::NoAddress, "gift.packed: published, ship.p# dead-lettered", "no address"),
    Truth {
        waits_in: &["filing"],
        ..truth(
            Fate::Unfiled,
            "file.closed: published, filing not handled yet",
            "1 message ready, no consumer",
        )
    },
    truth(Fate::Mailed, "stay.confirmed: published, mailer unknown", "appears to have left"),
    doubtful(
        Fate::Invoiced,
        "invoices: published, invoices.check handled, invoices.render handled\n\
         > invoices: published, invoices.archive unknown",
        "appears to have left",
    ),
    doubtful(Fate::Draft, UNRECORDED_RUN, "is unknown"),
    Truth {
        waits_in: &["invoices.render"],
        ..truth(
            Fate::PrinterDown,
            "invoices: published, invoices.check handled, invoices.render retrying",
            "is retrying in queue invoices.render: due in",
        )
    },
    doubtful(
        Fate::DiskFull,
        "invoices: published, invoices.check handled, invoices.render handled\n\
         > invoices: published, invoices.archive dead-lettered",
        "the disk is full",
    ),
    Truth {
        history: "charge done, approved done, room done, taxi done, upgraded timed out",
        ..truth(
            Fate::Booked,
            "stay.requested: published, stays handled\n\
             saga: completed\n\
             > room.wanted: published, hotel handled\n\
             > > room.held: published, stays handled\n\
             > taxi.wanted: published, hotel handled\n\
             > > taxi.answered: published, taxis handled\n\
             stay.confirmed: published, mailer unknown",
            "is completed",
        )
    },
    Truth {
        history: "charge failed (6 attempts; no answer; it may have taken effect), charge compensated",
        ..truth(
            Fate::ChargeLost,
            "stay.requested: published, stays handled\nsaga: compensated",
            "is compensated after step charge failed: no answer",
        )
    },
    Truth {
        history: "charge done, approved done, room waiting",
        waits_in: &["hotel"],
        ..truth(
            Fate::HotelDown,
            "stay.requested: published, stays handled\n\
             saga: waiting\n\
             > room.wanted: published, hotel retrying",
            "room.wanted is retrying in queue hotel",
        )
    },
    NO_TAXI,
    Truth {
        history: "charge done, approved waiting",
        ..truth(
            Fate::Unapproved,
            "stay.requested: published, stays handled\nsaga: waiting",
            "is waiting at step approved; times out in 47h 5",
        )
    },
    Truth {
        history: "charge done, approved cancelled, charge compensated",
        ..truth(
            Fate::Cancelled,
            "stay.requested: published, stays handled\nsaga: compensated",
            "cancelled: the guest asked",
        )
    },
];

const NO_TAXI: Truth = Truth {
    history: "charge done, approved done, room done, taxi failed (no taxi is free), \
              room compensated, charge compensated",
    ..truth(
        Fate::NoTaxi,
        "stay.requested: published, stays handled\n\
         saga: compensated\n\
         > room.wanted: published, hotel handled\n\
         > > room.held: published, stays handled\n\
         > taxi.wanted: published, hotel handled\n\
         > > taxi.answered: published, taxis handled\n\
         > room.released: published, hotel handled",
        "is compensated after step taxi failed: no taxi is free",
    )
};

/// Ids that contain each other, such as 500, 1500 and 15001, in an order that the seed decides.
fn similar_ids(seed: u64) -> Vec<u32> {
    let ids =
        (0..5).flat_map(|front| ["", "0", "1", "00", "01"].map(|end| format!("{front}500{end}")));
    let mut ids = Vec::from_iter(ids.map(|id| id.parse().expect("a number")));
    ids.sort_by_key(|&id| (u64::from(id) ^ seed).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    ids
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Which partition a key has is not part of the truth.
fn any_partition(text: &str) -> String {
    ["ship.p0", "ship.p1", "ship.p2"]
        .iter()
        .fold(text.to_owned(), |text, name| text.replace(name, "ship.p#"))
}

impl Story {
    fn steps(&self) -> impl Iterator<Item = &Value> {
        self.entries.iter().flat_map(|entry| list(&entry["steps"]))
    }

    fn history(&self) -> String {
        let rows = self.entries.iter().flat_map(|entry| list(&entry["history"])).map(|row| {
            let line = format!("{} {}", text(&row["step"]), text(&row["state"]));
            let details = Vec::from_iter(list(&row["details"]).iter().map(text)).join("; ");
            if row["state"] == "failed" { format!("{line} ({details})") } else { line }
        });
        Vec::from_iter(rows).join(", ")
    }

    fn assert_causes_come_first(&self) {
        let time = |step: &Value| parse_rfc3339(step["at"].as_str()?);
        let mut published = BTreeMap::<&str, Option<SystemTime>>::new();
        for entry in self.entries.iter().filter(|entry| entry["steps"][0]["state"] == "published") {
            let times = Vec::from_iter(list(&entry["steps"]).iter().filter_map(time));
            let cause = published.get(text(&entry["causation_id"])).copied().flatten();
            assert!(cause.iter().chain(&times).is_sorted(), "{:#?}", self.entries);
            published.insert(text(&entry["id"]), times.first().copied());
        }
    }

    fn assert_claims_only(&self, truth: &Truth) {
        let context = format!("{:?}: {:#?} {:#}", truth.fate, self.entries, self.summary);
        let outline = any_partition(&self.outline());
        assert_eq!(outline.lines().count(), truth.outline.lines().count(), "{context}");
        for (claim, fact) in outline.split(['\n', ',']).zip(truth.outline.split(['\n', ','])) {
            let is_excused = truth.needs_dead_letters && claim.ends_with(" unknown");
            assert!(claim == fact || is_excused, "{claim:?} is not {fact:?} for {context}");
        }
        for step in self.steps().filter(|step| truth.waits_in.contains(&text(&step["queue"]))) {
            assert!(!step["details"].to_string().contains("empty"), "{context}");
        }
        assert_eq!(self.says("start a consumer"), truth.fate == Fate::Unfiled, "{context}");
        assert_eq!(self.history(), truth.history, "{context}");
    }
}

impl Hotel {
    fn story(&self, id: u32, flags: &[&str]) -> Story {
        Story::of(&block_in_place(|| self.trace(&[&id.to_string(), "--json"]).args(flags).ended()))
    }

    async fn settled(&self, id: u32, truth: &Truth) -> Story {
        let deadline = SystemTime::now() + PATIENCE;
        let mut last = None;
        eventually("the booking settles", 2 * PATIENCE, async || {
            let story = last.insert(self.story(id, &["--read-quorum"]));
            any_partition(&story.outline()) == truth.outline && story.history() == truth.history
                || SystemTime::now() > deadline
        })
        .await;
        let story = last.expect("a story");
        story.assert_claims_only(truth);
        story
    }

    /// Waits until the management API counts exactly the messages that wait.
    async fn counted(&self) {
        let management = Management::at(self.host.management_url()).build().expect("a client");
        let waiting: usize = TRUTHS.iter().map(|truth| truth.waits_in.len()).sum();
        eventually("the counts are current", PATIENCE, async || {
            let queues = management.queue_totals().await.expect("the queues");
            let counts = queues.iter().filter(|queue| !queue.name.ends_with(".dlq"));
            let counts =
                counts.map(|queue| Some(queue.messages_ready? + queue.messages_unacknowledged?));
            counts.sum::<Option<u64>>() == Some(waiting as u64)
        })
        .await;
    }

    /// Makes the records older than the lag of the counts, so that a trace trusts an empty queue.
    async fn age(&self) {
        self.counted().await;
        let earlier = "UPDATE acemq_outbox \
                       SET published_at = strftime('%Y-%m-%d %H:%M:%f000', published_at, '-1 minute')";
        for service in [&self.shop, &self.hotel] {
            sqlx::query(earlier).execute(&service.pool).await.expect("changed");
        }
    }
}

async fn assert_every_claim_is_true(seed: u64) {
    let hotel = Hotel::open().await;
    let bookings = Vec::from_iter(similar_ids(seed).into_iter().zip(&TRUTHS));
    for &(id, truth) in &bookings {
        hotel.book(Booking { id, fate: truth.fate }).await.expect("booked");
    }
    hotel.counted().await;
    for &(id, truth) in &bookings {
        hotel.settled(id, truth).await.assert_causes_come_first();
    }
    hotel.age().await;
    for (id, truth) in bookings {
        let complete = hotel.story(id, &["--read-quorum"]);
        complete.assert_claims_only(truth);
        assert_eq!(any_partition(&complete.outline()), truth.outline);
        let headline = any_partition(text(&complete.summary["headline"]));
        assert!(headline.contains(truth.headline), "{:?}: {headline}", truth.fate);
        assert_eq!(complete.code, Some(0), "{:#}", complete.summary);

        let by_default = hotel.story(id, &[]);
        by_default.assert_claims_only(truth);
        assert_eq!(by_default.code, Some(1), "{:?}: {:#}", truth.fate, by_default.summary);
        by_default.assert_says("--read-quorum");
    }
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "soak; needs RabbitMQ"]
    async fn every_claim_is_true_with_other_ids() {
        for seed in [0x2f, 0x9c41, 0x7_e3a5] {
            assert_every_claim_is_true(seed).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ"]
    async fn every_claim_about_every_taught_feature_is_true() {
        assert_every_claim_is_true(1).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ"]
    async fn booking_among_25_similar_ids_takes_at_most_40_lines() {
        let hotel = Hotel::open().await;
        // It is the oldest, so the newest matches are all others.
        hotel.book(Booking { id: 5000, fate: Fate::NoTaxi }).await.unwrap();
        hotel.settled(5000, &NO_TAXI).await;
        let others =
            (1..=9).flat_map(|digit| [digit * 10_000 + 5_000, 50_000 + digit, 500_000 + digit]);
        let others = Vec::from_iter(others.take(25));
        for &id in &others {
            hotel.book(Booking { id, fate: Fate::NoTaxi }).await.unwrap();
        }
        let finished = "SELECT count(*) FROM acemq_saga WHERE status = 'COMPENSATED'";
        eventually("all have failed", PATIENCE, async || {
            sqlx::query_scalar::<_, u32>(finished).fetch_one(&hotel.shop.pool).await.unwrap() == 26
        })
        .await;

        let print = |arguments| block_in_place(|| hotel.trace(arguments).ended());
        for term in [&["stay/5000"], &["5000"]] {
            let answer = print(term).done().text();
            let lines = Vec::from_iter(answer.lines());
            assert!(lines.len() <= 40, "{answer}");
            assert_eq!(lines[0], format!("saga stay/5000 {}", NO_TAXI.headline));
            let place = |state: &str, subject: &str| {
                let is_row = |line: &&str| line.contains(state) && line.contains(subject);
                lines.iter().position(is_row).expect(&answer)
            };
            let story = [
                place("done", "step charge"),
                place("published", "room.wanted"),
                place("published", "room.held"),
                place("done", "step room"),
                place("published", "taxi.wanted"),
                place("failed  ", "step taxi"),
                place("published", "room.released"),
                place("compensated", "step charge"),
            ];
            assert!(story.is_sorted(), "{answer}");
            assert!(answer.contains("looser results not shown; add --loose"), "{answer}");
            assert!(!answer.contains("15000") && !answer.contains("Searched"), "{answer}");
        }
        let loose = print(&["5000", "--loose", "--show-searched"]).text();
        assert!(
            ["saga stay/5000 ", "stay/50000", "Searched"].iter().all(|text| loose.contains(text)),
            "{loose}"
        );
        assert!(loose.starts_with("saga stay/5000 is"), "{loose}");
        let absent = print(&["500"]).text();
        assert!(absent.starts_with("no exact match") && absent.lines().count() <= 40, "{absent}");
    }
}
