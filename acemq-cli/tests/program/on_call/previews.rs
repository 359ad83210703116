//! What the `dlq` commands say about the messages that they read or take.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;
use testkit::eventually;
use tokio_util::task::AbortOnDropHandle;

use super::{PATIENCE, column, on_every_site};
use crate::{support::Run as _, times::rfc3339};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn discard_preview_lists_codes_that_masking_merges() {
    on_every_site(async |site| {
        let reason = |n| match n {
            ..10 => "create invoice: 422",
            10..40 => "create invoice: 503",
            40..46 => "send invoice 422",
            _ => "send invoice 503",
        };
        site.fail((0..48).map(|n| (format!("o-{n}"), reason(n).to_owned()))).await;
        let summary = site.json(0, "dlq list QUEUE.dlq --summary").remove(0);
        assert_eq!(column(summary["reasons"].as_array().unwrap(), "count"), json!([30, 10, 8]));
        let merged = "6 like o-40: send invoice 422\n  2 like o-46: send invoice 503\n";
        site.fails(2, "dlq discard QUEUE --reason 'send invoice *'", merged);
        site.fails(2, "dlq discard QUEUE", merged);
        assert_eq!(
            site.json(0, "dlq replay QUEUE --dry-run --limit 3")[0]["reasons"],
            json!([{ "count": 3, "sample": "o-0", "reason": "create invoice: 422" }])
        );
        site.holds(&site.dlq, 48).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn import_and_replay_warn_about_messages_past_the_retention() {
    on_every_site(async |site| {
        let line = |id: &str, hours: u64| {
            let sent = SystemTime::now() - Duration::from_secs(hours * 3_600);
            let timestamp = sent.duration_since(UNIX_EPOCH).unwrap().as_secs();
            json!({
                "format": "acemq-export-1", "queue": "q", "position": 1, "exchange": "",
                "routing_key": "q", "redelivered": false, "headers": {}, "body_text": "1",
                "properties": { "message_id": id, "timestamp": timestamp },
            })
        };
        let warning = "1 message may be older than receivers remember";
        let input = format!("{}\n{}\n", line("old", 7 * 24 + 1), line("new", 7 * 24 - 1));
        let imported = site.command("dlq import QUEUE -").fed(input).done();
        assert!(imported.stderr.contains(warning), "{imported:?}");
        site.fails(0, "dlq replay QUEUE --dry-run", warning);
        assert!(!site.ends(2, "dlq discard QUEUE").stderr.contains("older"));
        assert_eq!(site.ends(0, "dlq replay QUEUE --id new").stderr, "");
        site.fails(0, "dlq replay QUEUE", warning);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_envelopes_warns_about_messages_past_the_retention() {
    on_every_site(async |site| {
        let ago = |hours: u64| {
            let sent = SystemTime::now() - Duration::from_secs(hours * 3_600);
            rfc3339(sent)
        };
        for (message, warns) in [
            (json!({ "body": 1, "id": "old", "first_seen": ago(7 * 24 + 1) }), true),
            (json!({ "body": 1, "id": "foreign", "properties": { "timestamp": 1 } }), true),
            (json!({ "body": 1, "id": "undated", "queue": "q" }), true),
            (
                json!({ "body": 1, "id": "recent", "queue": "q", "first_seen": ago(7 * 24 - 1) }),
                false,
            ),
            (json!({ "body": 1, "id": "new" }), false),
            (json!({ "body": 1, "first_seen": ago(7 * 24 + 1) }), false),
        ] {
            let mut publish = site.command("publish --envelopes --queue QUEUE");
            let stderr = publish.fed(message.to_string()).done().stderr;
            let warning = "1 message may be older than receivers remember";
            assert_eq!(stderr.contains(warning), warns, "{message}: {stderr}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn incomplete_summary_prints_its_reasons_and_fails() {
    on_every_site(async |site| {
        site.with_dlq(|quorum| quorum).await;
        let arrivals = site.mq.publisher::<u32>("", &*site.dlq);
        let _arriving = AbortOnDropHandle::new(tokio::spawn(async move {
            while arrivals.send(&0).priority(5).await.is_ok() {}
        }));
        let mut summary = json!(null);
        eventually("messages arrive during a summary", PATIENCE, async || {
            let ended = site.command("dlq list QUEUE.dlq --summary --json").ended();
            summary = ended.objects().remove(0);
            ended.code == Some(1) && ended.stderr.contains("new messages arrived")
        })
        .await;
        assert!(
            summary["read"].as_u64() >= Some(2) && summary["not_read"].is_string(),
            "{summary}"
        );
        assert_eq!(summary["reasons"][0]["count"], summary["read"]);
    })
    .await;
}

/// Runs a command on a work queue whose only failed message is parked.
async fn names_parked_message(action: &str, flags: &str) {
    on_every_site(async |site| {
        let line = format!("dlq {action} QUEUE {flags}");
        assert!(!site.ends(0, &line).stderr.contains("parked"));
        site.mq.publisher::<u32>("", &*site.parked).send(&1).await.expect("sent");
        site.holds(&site.parked, 1).await;

        let said = site.ends(0, &line).stderr;
        assert!(said.contains("1 parked message"), "{said}");
        let command = said.split('`').nth(1).and_then(shlex::split);
        assert_eq!(command.expect(&said), ["acemq", "dlq", action, &site.parked]);
        assert_eq!(site.ready(&site.parked).await, 1);
        for queue in ["QUEUE.dlq", "QUEUE.parked"] {
            let said = site.ends(0, &format!("dlq {action} {queue} {flags}")).stderr;
            assert!(!said.contains("parked message"), "{said}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn export_of_work_queue_names_parked_messages() {
    names_parked_message("export", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn replay_and_discard_of_work_queue_name_parked_messages() {
    names_parked_message("replay", "").await;
    names_parked_message("discard", "--yes").await;
}
