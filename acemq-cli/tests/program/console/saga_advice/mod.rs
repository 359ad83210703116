//! Each kind of halt: every tool gives the same advice, and following it ends the order correctly.

mod shop;

use std::assert_matches;

use self::shop::{
    Event::{self, Follow, HourPasses, IsSilent, Recovers, Refuses, Reply, Starts},
    Shop, Steps, command_in,
};
use super::running::{Console, command};

struct Halt {
    steps: Steps,
    cause: &'static [Event],
    /// A part of the first advice.
    advice: &'static str,
    /// The commands that `saga show` offers, in order.
    commands: &'static [&'static str],
    pivot: &'static str,
    endings: &'static [Ending],
}

/// The instance's id, the events after its halt, its final status, and all its effects.
type Ending = (&'static str, &'static [Event], &'static str, &'static str);

const TRACE: &str = "trace ID";
const RESUME: &str = "saga resume ID";
const RULE_OUT: &str = "saga cancel ID --pivot-did-not-happen --reason TEXT";
const ABANDON: &str = "saga resolve ID --abandon --note TEXT";

const IN_DOUBT: &str = "may have happened";
const PASSED: &str = "has succeeded";

const SHIPPED: Event = Reply("ship", Ok(()));
const AWARDED: Event = Reply("points", Ok(()));
const RESUMES: Event = Follow("then resume", "a worker will run");
const RESENDS: Event = Follow("under a new id", "the first command may still take effect");
const RULES_OUT_CALL: Event = Follow("took no effect", "nothing undoes it");
const RULES_OUT_COMMAND: Event = Follow("took no effect", "`acemq trace order/");
const FINISHES: Event = Follow("--abandon", "undo nothing, and do its remaining steps yourself");

const HALTS: &[Halt] = &[
    // A call at the pivot is refused after an attempt without an answer.
    Halt {
        steps: Steps::Calls,
        cause: &[IsSilent("ship"), Starts, Refuses("ship"), HourPasses],
        advice: "the cause, then resume",
        commands: &[RESUME, RULE_OUT, ABANDON],
        pivot: IN_DOUBT,
        endings: &[
            ("courier-fixed", &[Recovers, RESUMES], "completed", "charge ship points"),
            ("no-parcel", &[RULES_OUT_CALL], "compensated", "charge hook refund"),
            ("parcel-left", &[FINISHES], "abandoned", "charge"),
        ],
    },
    // A call after the pivot is refused.
    Halt {
        steps: Steps::Calls,
        cause: &[Refuses("points"), Starts],
        advice: "the cause, then resume",
        commands: &[RESUME, ABANDON],
        pivot: PASSED,
        endings: &[
            ("account-unlocked", &[Recovers, RESUMES], "completed", "charge ship points"),
            ("account-closed", &[FINISHES], "abandoned", "charge ship"),
        ],
    },
    // A wait after the pivot times out.
    Halt {
        steps: Steps::Calls,
        cause: &[IsSilent("delivered"), Starts, HourPasses],
        advice: "the event that the step waits for",
        commands: &[RESUME, ABANDON],
        pivot: PASSED,
        endings: &[("late-parcel", &[Recovers, RESUMES], "completed", "charge ship points")],
    },
    // The pivot's command gets no reply.
    Halt {
        steps: Steps::Commands,
        cause: &[Starts, HourPasses],
        advice: "late reply ends the halt",
        commands: &[TRACE, RESUME, RULE_OUT, ABANDON],
        pivot: IN_DOUBT,
        endings: &[
            (
                "slow-relay",
                &[Follow("late reply", "is waiting in"), SHIPPED, AWARDED],
                "completed",
                "charge ship points",
            ),
            ("lost", &[RESENDS, SHIPPED, AWARDED], "completed", "charge ship ship points"),
            ("discarded", &[RULES_OUT_COMMAND], "compensated", "charge ship hook refund"),
        ],
    },
    // One of the pivot's two commands is refused.
    Halt {
        steps: Steps::Commands,
        cause: &[Starts, HourPasses, RESENDS, Reply("ship", Err("declined"))],
        advice: "no further reply may come",
        commands: &[TRACE, RESUME, RULE_OUT, ABANDON],
        pivot: IN_DOUBT,
        endings: &[
            ("declined", &[RULES_OUT_COMMAND], "compensated", "charge ship ship hook refund"),
            ("first-shipped", &[SHIPPED, AWARDED], "completed", "charge ship ship points"),
        ],
    },
    // A command after the pivot gets no reply.
    Halt {
        steps: Steps::Commands,
        cause: &[Starts, SHIPPED, HourPasses],
        advice: "late reply ends the halt",
        commands: &[TRACE, RESUME, ABANDON],
        pivot: PASSED,
        endings: &[("late-points", &[AWARDED], "completed", "charge ship points")],
    },
    // A command after the pivot is refused in time.
    Halt {
        steps: Steps::Commands,
        cause: &[Starts, SHIPPED, Reply("points", Err("declined"))],
        advice: "the cause, then resume",
        commands: &[RESUME, ABANDON],
        pivot: PASSED,
        endings: &[("second-try", &[RESUMES, AWARDED], "completed", "charge ship points points")],
    },
];

// promise: SG-23
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn advice_for_each_halt_is_the_same_everywhere_and_ends_it() {
    let shop = Shop::new().await;
    let console = console_of(&shop).await;
    for halt in HALTS {
        for (index, &(id, events, status, effects)) in halt.endings.iter().enumerate() {
            let order = shop.order(halt.steps, id);
            order.play(halt.cause).await;
            if index == 0 {
                assert_advice(halt, id, &shop, &console).await;
            }
            order.play(events).await;
            let shown = order.show();
            let text = shown.text();
            assert!(text.lines().nth(1).is_some_and(|line| line.ends_with(status)), "{text}");
            assert_eq!(order.effects(), effects, "{id}");
            assert_eq!(shown.stderr, "", "{id}");
        }
    }
}

async fn console_of(shop: &Shop) -> Console {
    let mut command = command(&[]);
    command.env("ACEMQ_URL", testkit::amqp4_url()).env("ACEMQ_DATABASE_URL", &shop.database.url);
    Console::start(&mut command).await
}

fn path(page: &str, id: &str) -> String {
    format!("/sagas/{page}?table=acemq_saga&saga=order&id={id}")
}

async fn preview(console: &Console, id: &str, form: &str, fields: &str) -> String {
    console.until(&path("instance", id), "Halted at").await;
    let answer = console.post(&path(form, id), fields).await;
    console.get(answer.header("location").expect(&answer.body)).await.body
}

async fn assert_advice(halt: &Halt, id: &str, shop: &Shop, console: &Console) {
    let key = format!("order/{id}");
    let help = shop.run(&format!("saga show {key}")).done().stderr.replace(&key, "ID");
    assert_eq!(Vec::from_iter(help.lines().filter_map(command_in)), halt.commands, "{id}");

    let page = console.until(&path("instance", id), "Halted at").await.body;
    let doctor = shop.run("doctor").text();
    let trace = shop.run(&format!("trace {key} --json")).text();
    for output in [&help, &page, &doctor, &trace] {
        assert!(output.contains(halt.advice), "{id}: {output}");
    }
    for output in [&doctor, &trace] {
        assert_eq!(output.contains("saga resume"), halt.commands[0] == RESUME, "{id}: {output}");
    }
    for pivot in [IN_DOUBT, PASSED] {
        assert_eq!(page.contains(pivot), pivot == halt.pivot, "{id}: {page}");
    }
    assert_eq!(page.contains("It did not happen…"), halt.commands.contains(&RULE_OUT), "{id}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn abandoning_after_the_pivot_neither_asks_for_nor_reports_an_undo() {
    let shop = Shop::new().await;
    let order = shop.order(Steps::Calls, "o-1");
    order.play(&[Refuses("points"), Starts]).await;
    for preview in [
        shop.run("saga resolve order/o-1 --abandon --note awarded").stderr,
        preview(&console_of(&shop).await, "o-1", "abandon", "note=awarded").await,
    ] {
        assert!(preview.contains("do its remaining steps yourself: points"), "{preview}");
        assert!(!preview.contains("hook"), "{preview}");
    }
    order.play(&[FINISHES]).await;
    for output in [order.show().text(), shop.run("trace order/o-1").text()] {
        let resolved = Vec::from_iter(output.lines().filter(|line| line.contains("resolved")));
        assert_matches!(resolved[..], [only] if only.contains("points"), "{output}");
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn every_offer_to_rule_out_a_command_warns_that_it_may_still_arrive() {
    let shop = Shop::new().await;
    let order = shop.order(Steps::Commands, "o-1");
    order.play(&[Starts, HourPasses]).await;
    let warning = "may still be in the outbox or a queue";
    for output in [
        order.show().stderr,
        shop.run("saga cancel order/o-1 --reason late --pivot-did-not-happen").stderr,
    ] {
        assert!(output.contains(warning) && output.contains("`acemq trace order/o-1`"), "{output}");
    }
    let page = preview(&console_of(&shop).await, "o-1", "rule-out", "evidence=asked").await;
    assert!(page.contains(warning), "{page}");

    shop.database.run("ALTER TABLE acemq_saga RENAME TO orders").await;
    let help = shop.run("saga show order/o-1 --table orders").stderr;
    let story = shop.run(help.lines().find_map(command_in).expect(&help)).text();
    assert!(story.contains("saga order/o-1 is halted"), "{story}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn doctor_suggests_no_bulk_resume_that_would_resend_a_command() {
    let shop = Shop::new().await;
    shop.order(Steps::Commands, "o-1").play(&[Starts, SHIPPED, HourPasses]).await;
    shop.order(Steps::Commands, "o-2").play(&[Starts, SHIPPED, Reply("points", Err("no"))]).await;
    let report = shop.run("doctor").text();
    assert!(report.contains("late reply") && report.contains("fix the cause"), "{report}");
    assert!(!report.contains("saga resume"), "{report}");
}

#[tokio::test]
async fn refusal_to_rule_out_a_retrying_pivot_names_the_way_out() {
    let shop = Shop::new().await;
    let order = shop.order(Steps::Calls, "o-1");
    order.play(&[IsSilent("ship"), Starts]).await;
    let refusal = shop.run("saga cancel order/o-1 --pivot-did-not-happen --reason asked --yes");
    assert_eq!(refusal.code, Some(1));
    assert!(refusal.stderr.contains("a fatal error or has a `retry` limit"), "{}", refusal.stderr);
    order.play(&[Refuses("ship"), HourPasses, RULES_OUT_CALL]).await;
    assert_eq!(order.effects(), "charge hook refund");
}

#[tokio::test]
async fn abandoning_a_compensation_warns_against_undoing_twice() {
    let shop = Shop::new().await;
    let order = shop.order(Steps::Commands, "o-1");
    order.play(&[IsSilent("refund"), Starts, Reply("ship", Err("declined"))]).await;
    let preview = shop.run("saga resolve order/o-1 --abandon --note refunded").stderr;
    assert!(preview.contains("have already done") && !preview.contains("hook"), "{preview}");
}

#[tokio::test]
async fn resumed_wait_is_not_taken_for_a_message_step() {
    let shop = Shop::new().await;
    let order = shop.order(Steps::Calls, "o-1");
    order.play(&[IsSilent("delivered"), Starts, HourPasses]).await;
    shop.run("saga resume order/o-1").done();
    assert!(shop.run("saga resume order/o-1").done().text().contains("check step delivered"));
}
