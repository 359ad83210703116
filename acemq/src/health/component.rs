//! Converts probe results and component reports to health components.

use std::collections::HashMap;

use super::{HealthComponent, HealthStatus};
use crate::{
    connection::ProbeResult,
    runtime::{ComponentKind, Condition, Report},
};

/// Converts a connection's probe result.
pub(super) fn connection((name, probed): (String, ProbeResult)) -> HealthComponent {
    let of = |status| HealthComponent::new(ComponentKind::Connection, name, status);
    match probed {
        ProbeResult::Answered(round_trip) => {
            HealthComponent { round_trip: Some(round_trip), ..of(HealthStatus::Up) }
        }
        ProbeResult::Blocked(reason) => of(HealthStatus::Up).detail(format!(
            "the broker has blocked this connection; publishing is paused: {reason}"
        )),
        ProbeResult::NoFreeChannel(reason) => of(HealthStatus::Up)
            .detail(format!("probe skipped because all channels are in use: {reason}")),
        ProbeResult::Degraded(reason) => of(HealthStatus::Degraded).detail(reason),
        ProbeResult::Failed(reason) => of(HealthStatus::Down).detail(reason),
    }
}

/// Converts component reports, merging the members of each group into one entry.
pub(super) fn parts(reports: Vec<Report>) -> Vec<HealthComponent> {
    let mut entries: Vec<Vec<Report>> = Vec::with_capacity(reports.len());
    let mut groups = HashMap::new();
    for report in reports {
        match report.group {
            Some(group) => {
                let index = *groups.entry(group).or_insert_with(|| {
                    entries.push(Vec::new());
                    entries.len() - 1
                });
                entries[index].push(report);
            }
            None => entries.push(vec![report]),
        }
    }
    entries.into_iter().filter_map(merge_group).collect()
}

fn merge_group(mut members: Vec<Report>) -> Option<HealthComponent> {
    let all = members.len();
    // Worst first. The sort is stable, so ties keep their order.
    members.sort_by_key(|member| std::cmp::Reverse(severity(&member.condition)));
    let is_worst =
        |member: &&Report| severity(&member.condition) == severity(&members[0].condition);
    let affected = members.iter().filter(is_worst).count();
    let first = members.into_iter().next()?;
    let (status, detail) = match first.condition {
        Condition::Up(note) => (HealthStatus::Up, note),
        Condition::Degraded(why) => (HealthStatus::Degraded, Some(why)),
        Condition::Down(why) => (HealthStatus::Down, Some(why)),
        Condition::Exited => (
            HealthStatus::Down,
            Some("the background task exited unexpectedly; restart the process".into()),
        ),
    };
    let component = HealthComponent::new(first.kind, first.name, status);
    match detail {
        None => Some(component),
        Some(detail) if all == 1 => Some(component.detail(detail)),
        Some(detail) => {
            // A group is down only if all its members are.
            let status = if affected < all { status.min(HealthStatus::Degraded) } else { status };
            let detail = format!("{affected} of {all} members: {detail}");
            Some(HealthComponent { status, ..component }.detail(detail))
        }
    }
}

fn severity(condition: &Condition) -> u8 {
    match condition {
        Condition::Up(None) => 0,
        Condition::Up(Some(_)) => 1,
        Condition::Degraded(_) => 2,
        Condition::Down(_) => 3,
        Condition::Exited => 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(group: usize, condition: Condition) -> Report {
        let report = Report::new(ComponentKind::ConsumerGroup, "orders", condition);
        Report { group: Some(group), ..report }
    }

    #[test]
    fn group_is_down_when_all_members_are_down() {
        let away = || Condition::Down("the queue is gone".to_owned());
        let held = || Condition::Degraded("the store is down".to_owned());
        let well = || Condition::Up(None);
        for (conditions, expected) in [
            (vec![well(), well()], "consumer group \"orders\" is up"),
            (vec![well(), away(), held()], "is degraded: 1 of 3 members: the queue is gone"),
            (vec![away(), away()], "is down: 2 of 2 members: the queue is gone"),
            (vec![away()], "is down: the queue is gone"),
            (vec![held(), well()], "is degraded: 1 of 2 members: the store is down"),
            (
                vec![well(), Condition::Exited],
                "is degraded: 1 of 2 members: the background task exited",
            ),
        ] {
            let reports = conditions.into_iter().map(|condition| member(1, condition));
            let [component] = <[_; 1]>::try_from(parts(reports.collect())).unwrap();
            assert!(component.to_string().contains(expected), "{component}, not {expected}");
        }
    }

    #[test]
    fn each_group_is_a_separate_component() {
        let away = Condition::Down("gone".to_owned());
        let reports = vec![member(1, away), member(2, Condition::Up(None))];
        let statuses: Vec<_> = parts(reports).iter().map(|component| component.status).collect();
        assert_eq!(statuses, [HealthStatus::Down, HealthStatus::Up]);
    }
}
