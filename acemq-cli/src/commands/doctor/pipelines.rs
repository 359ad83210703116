//! Runs that wait for a pipeline step which the running release no longer has.

use acemq::management::{Management, QueueDetails};

use super::finding::{Finding, Status};
use crate::{commands::dlq::home_of, output::counted};

/// The step names of one release, in order.
type Steps = Vec<String>;

/// Replaces the findings about queues without a consumer that belong to removed steps.
pub(super) async fn explain(
    findings: &mut [Finding],
    management: &Management,
    listed: &[QueueDetails],
    flags: &[&str],
) {
    for finding in findings {
        let Some(queue) = finding.subject.as_deref().zip(finding.count) else { continue };
        // If the bindings cannot be read, the general finding still reports the queue.
        if let Ok(Some(explained)) = stranded(management, queue, listed, flags).await {
            *finding = explained;
        }
    }
}

/// Explains a queue that holds `runs` and has no consumer, if it belongs to a pipeline that runs
/// without it.
async fn stranded(
    management: &Management,
    (queue, runs): (&str, u64),
    listed: &[QueueDetails],
    flags: &[&str],
) -> acemq::Result<Option<Finding>> {
    let bindings = management.bindings_of(queue).await?;
    let Some((pipeline, step)) = (bindings.iter())
        .map(|binding| (&*binding.exchange, &*binding.routing_key))
        .find(|(pipeline, step)| queue == format!("{pipeline}.{step}"))
    else {
        return Ok(None);
    };
    let Some(running) = running_steps(management, pipeline, listed).await? else { return Ok(None) };
    if running.iter().any(|running| running == step) {
        return Ok(None);
    }
    let text = format!(
        "{queue} holds {}, but the pipeline runs with the steps {}",
        counted(runs, "run"),
        running.join(", ")
    );
    let finding = Status::Problem.of("pipelines", text).about(queue).count(runs);
    let advice = format!(
        "if another service runs \"{step}\", start it; if the step was removed or renamed, move its \
         runs to the step in its place"
    );
    let releases = releases(management, pipeline, queue).await?;
    let targets = releases.iter().filter_map(|before| successor(step, before, &running));
    // An earlier target would repeat a step that the runs of another release have passed.
    let Some(target) = targets.max().and_then(|index| running.get(index)) else {
        let how = "`acemq dlq replay --exact --to QUEUE`, or discard them if no step is left";
        return Ok(Some(finding.advise(format!("{advice} with {how}"))));
    };
    let to = format!("--to={pipeline}.{target}");
    let mut arguments = [flags, &[&to]].concat();
    arguments.extend(queue.starts_with('-').then_some("--"));
    arguments.push(queue);
    Ok(Some(finding.advise(advice).command("acemq dlq replay --exact", &arguments)))
}

/// The longest release whose steps all have a consumer.
async fn running_steps(
    management: &Management,
    pipeline: &str,
    listed: &[QueueDetails],
) -> acemq::Result<Option<Steps>> {
    let prefix = format!("{pipeline}.");
    let consumed = (listed.iter().filter(|queue| queue.consumers > Some(0)))
        .filter(|queue| home_of(&queue.name).is_none())
        .filter_map(|queue| queue.name.strip_prefix(&prefix));
    let consumed = Vec::from_iter(consumed);
    let mut all = Vec::new();
    for step in &consumed {
        all.extend(releases(management, pipeline, &format!("{prefix}{step}")).await?);
    }
    all.retain(|steps| steps.iter().all(|step| consumed.contains(&step.as_str())));
    Ok(all.into_iter().max_by_key(Vec::len))
}

/// The releases that have declared this queue. Each binds it with the key `pipeline:first,second`.
async fn releases(
    management: &Management,
    pipeline: &str,
    queue: &str,
) -> acemq::Result<Vec<Steps>> {
    let bindings = management.bindings_of(queue).await?;
    Ok((bindings.iter().filter(|binding| binding.exchange == pipeline))
        .filter_map(|binding| binding.routing_key.strip_prefix(pipeline)?.strip_prefix(':'))
        .map(|steps| steps.split(',').map(str::to_owned).collect())
        .collect())
}

/// The index in `after` of the step that takes over from `step`: its new name, or else the step
/// that followed it. `None` if there is none, or if the change does not tell.
fn successor(step: &str, before: &[String], after: &[String]) -> Option<usize> {
    // Both releases have a stretch of their own steps after the last common one.
    let (earlier, later) = before.split_at(before.iter().position(|name| name == step)?);
    let is_removed = |name: &&String| !after.contains(name);
    let place = earlier.iter().rev().take_while(is_removed).count();
    let removed = place + later.iter().take_while(is_removed).count();
    let kept = earlier.iter().filter_map(|name| after.iter().position(|other| other == name));
    let start = kept.max().map_or(0, |index| index + 1);
    match after.iter().skip(start).take_while(|name| !before.contains(name)).count() {
        0 => (start < after.len()).then_some(start),
        added => (added == removed).then_some(start + place),
    }
}

#[cfg(test)]
mod tests {
    use super::successor;

    #[test]
    fn successor_is_new_name_or_following_step() {
        let steps = |names: &str| Vec::from_iter(names.chars().map(String::from));
        for (step, before, after, expected) in [
            ("b", "abz", "az", Some("z")),
            ("b", "abz", "acz", Some("c")),
            ("a", "abz", "bz", Some("b")),
            ("b", "abcz", "az", Some("z")),
            ("c", "abcz", "axyz", Some("y")),
            ("z", "abz", "aby", Some("y")),
            ("z", "abz", "ab", None),
            ("b", "abcz", "axz", None),
        ] {
            let after = steps(after);
            let found = successor(step, &steps(before), &after).map(|index| &*after[index]);
            assert_eq!(found, expected, "{step} of {before} in {after:?}");
        }
    }
}
