//! `doctor` prints the command that moves the runs of a removed or renamed step.

use acemq::{HandlerError, Message, pipeline::Pipeline};
use serde_json::Value;
use testkit::eventually;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{PATIENCE, Site};
use crate::support::Run as _;

/// Starts a release whose steps each append their name.
async fn release(
    site: &Site,
    name: &str,
    middle: Option<&'static str>,
    done: UnboundedSender<String>,
) -> Pipeline<String> {
    let append = |step: &'static str| {
        move |text: Message<String>| async move {
            Ok::<_, HandlerError>(Some(text.into_payload() + step))
        }
    };
    let mut steps = Pipeline::builder(&site.mq, name).step("a", append("a"));
    if let Some(middle) = middle {
        steps = steps.step(middle, append(middle));
    }
    let report = move |text: Message<String>| {
        std::future::ready(done.send(text.into_payload()).map_err(acemq::fatal))
    };
    steps.step("y", append("y")).last("z", report).start().await.expect("a pipeline")
}

pub(super) async fn assert_printed_command_moves_stranded_runs(site: &Site) {
    for (name, middle, expected) in [("removed", None, "ay"), ("renamed", Some("c"), "acy")] {
        let (done, mut finished) = unbounded_channel();
        let old = release(site, name, Some("b"), done.clone()).await;
        old.close().await.expect("closed");
        old.send(&String::new()).await.expect("a run");
        let new = release(site, name, middle, done).await;

        let mut found = Value::Null;
        eventually("doctor prints a command", PATIENCE, async || {
            let findings = site.command(&format!("doctor {name}.b --json")).ended().objects();
            found = findings.into_iter().find(|it| it["check"] == "pipelines").unwrap_or_default();
            let steps = format!("a, {}y, z", middle.map_or("", |_| "c, "));
            found["message"].as_str().is_some_and(|text| text.ends_with(&steps))
        })
        .await;
        site.follow(&found);
        let run = tokio::time::timeout(PATIENCE, finished.recv()).await.expect("the run ends");
        assert_eq!(run.as_deref(), Some(expected));
        new.close().await.expect("closed");
    }
}
