//! Checks for saga instances that stand still or keep failing.
//!
//! The database counts or filters before it limits, so healthy instances hide no others. The one
//! exception is [`Saga::unmarked`], which reports what it leaves out.
//!
//! A row whose whole state is corrupt counts as stranded. The database cannot filter for those, so
//! the check reads the 1,000 least recently changed instances of each saga and status. It cannot
//! see which lists of steps the workers have, so a missing list shows only once an instance is
//! overdue.

use std::{collections::BTreeMap, time::Duration};

use acemq::{
    Result,
    saga::{SagaFilter, SagaInstance, SagaInstances, SagaStatus},
};
use acemq_sql::{SqlDatabase, SqlSagaStore, search::Tally};
use sqlx::Pool;

use super::{
    finding::{Finding, Status},
    unpurged,
};
use crate::{
    commands::saga::{
        diagnosis::diagnose,
        trouble::{self, STALLED, Trouble, UNFINISHED},
        view::{name, retried, shortened},
        way_out::WayOut,
    },
    database::{TableArguments, at_table},
    output::{counted, elapsed},
    store::age,
};

/// How many instances of a saga each query reads.
const READ: usize = 1_000;

pub(super) async fn check(
    pool: &Pool<impl SqlDatabase>,
    table: &str,
    place: &TableArguments,
    flags: &[&str],
    timeout: Duration,
) -> Result<Vec<Finding>> {
    let store = at_table!(SqlSagaStore::new(pool.clone()), place);
    let queries = trouble::queries(pool, place, timeout)?;
    let tallies = trouble::tallies(&*queries).await?;
    let mut findings = Vec::new();
    for tallies in tallies.chunk_by(|a, b| a.saga == b.saga) {
        let saga = Saga { name: &tallies[0].saga, tallies, store: &store, flags };
        findings.extend(saga.check().await?);
    }
    if findings.iter().all(|finding| finding.status == Status::Unknown) {
        let text = format!("{table} has no unresolved or stalled instances");
        findings.insert(0, Status::Ok.of("sagas", text).about(table));
    }
    findings.extend(unpurged::sagas(&*queries, table).await);
    Ok(findings)
}

struct Saga<'a, DB: SqlDatabase> {
    name: &'a str,
    tallies: &'a [Tally],
    store: &'a SqlSagaStore<DB>,
    flags: &'a [&'a str],
}

impl<DB: SqlDatabase> Saga<'_, DB> {
    async fn check(&self) -> Result<Vec<Finding>> {
        let (mut instances, mut gaps) = self.unmarked().await?;
        let mut cut = Vec::new();
        for trouble in [Trouble::Halted, Trouble::Stranded, Trouble::Retrying] {
            let found = self.list(trouble.statuses(), trouble.filter()).await?;
            if found.len() == READ {
                cut.push(trouble);
                let kind = trouble.name();
                gaps.push(format!(
                    "read only {READ} {kind} instances; others may have other causes"
                ));
            }
            instances.extend(found);
        }
        trouble::by_urgency(&mut instances);

        let mut findings = Vec::from_iter(self.unresolved());
        for ((trouble, subject, way_out), members) in groups(&instances) {
            let is_cut = cut.contains(&trouble);
            let group = Group { subject, way_out, instances: members, is_cut };
            findings.extend(match trouble {
                Trouble::Halted => self.halted(&group, &instances),
                Trouble::Stranded => self.stranded(&group),
                Trouble::Retrying => self.retrying(&group),
                Trouble::Unresolved => None,
            });
        }
        findings.extend(self.overdue().await?);
        findings.extend(self.stalled(SagaStatus::Running));
        findings.extend(self.stalled(SagaStatus::Compensating));
        let gap = |text| Status::Unknown.of("sagas", format!("{}: {text}", self.name));
        findings.extend(gaps.into_iter().map(gap));
        Ok(findings.into_iter().map(|finding| finding.about(self.name)).collect())
    }

    async fn list(&self, statuses: &[SagaStatus], filter: SagaFilter) -> Result<Vec<SagaInstance>> {
        // A query for a status that this saga lacks would scan the instances of all others.
        let present = self.tallies.iter().map(|tally| tally.status);
        let present = Vec::from_iter(present.filter(|status| statuses.contains(status)));
        if present.is_empty() {
            return Ok(Vec::new());
        }
        let filter = present.into_iter().fold(filter, SagaFilter::status);
        SagaInstances::of(self.name, self.store).list(&filter.limit(READ)).await
    }

    fn sum(&self, status: SagaStatus, count: impl Fn(&Tally) -> u64) -> u64 {
        self.tallies.iter().filter(|tally| tally.status == status).map(count).sum()
    }

    /// Reads instances whose trouble the database cannot see: their state is corrupt, or a worker of
    /// 0.1.3 retries them. Also describes those that were not read.
    async fn unmarked(&self) -> Result<(Vec<SagaInstance>, Vec<String>)> {
        let mut instances = Vec::new();
        let mut gaps = Vec::new();
        for status in UNFINISHED {
            instances.extend(self.list(&[status], SagaFilter::new()).await?);
            let count = self.sum(status, |tally| tally.count);
            if count > READ as u64 {
                gaps.push(format!(
                    "checked only {READ} of {count} {status} instances for corruption"
                ));
            }
        }
        Ok((instances, gaps))
    }

    fn unresolved(&self) -> Option<Finding> {
        let count = self.sum(SagaStatus::Unresolved, |tally| tally.count);
        let text = format!("{} has {}", self.name, counted(count, "unresolved instance"));
        let finding = Status::Problem
            .of("sagas", text)
            .advise("check the failed compensations, then run `acemq saga resolve` for each")
            .command("acemq saga list --unresolved", self.flags);
        (count > 0).then(|| finding.count(count))
    }

    fn halted(&self, group: &Group<'_>, all: &[SagaInstance]) -> Option<Finding> {
        let Group { subject: step, instances, .. } = group;
        let latest = instances.last()?;
        let reason =
            shortened(latest.current_step()?.attempts.failure.as_deref().unwrap_or_default());
        let text = format!("{} halted at `{step}`: {reason}", group.have(self.name));
        let finding = Status::Problem
            .of("sagas", text)
            .count(group.count())
            .advise(format!("{}; `acemq saga show` lists every way out", group.way_out.advice()))
            .command("acemq saga list --halted", self.flags);
        // `--step` also resumes the instances of other groups that have halted there.
        let mut at_step = all
            .iter()
            .filter(|instance| instance.current_step().is_some_and(|at| at.name == *step));
        if at_step.any(|instance| diagnose(instance).would_resend()) {
            return Some(self.show(finding, &name(latest)));
        }
        let arguments = [self.flags, &["--step", step, "--", self.name]].concat();
        Some(finding.command("acemq saga resume", &arguments))
    }

    fn stranded(&self, group: &Group<'_>) -> Option<Finding> {
        let first = group.instances.first()?;
        let reason = first.stranded.as_ref().or(first.fault.as_ref())?;
        let text = format!("{} has {}: {reason}", self.name, group.amount("stranded instance"));
        let finding = Status::Problem.of("sagas", text).count(group.count());
        Some(self.show(finding.advise(group.way_out.advice()), &name(first)))
    }

    fn retrying(&self, group: &Group<'_>) -> Option<Finding> {
        let attempts = group.instances.iter().filter_map(|instance| Some(instance.retrying()?.1));
        let since = attempts.clone().filter_map(|attempts| attempts.first_at).min()?;
        let latest = attempts.max_by_key(|attempts| attempts.ended_at)?;
        let text = format!(
            "{} been retrying {} for {}{}: {}",
            group.have(self.name),
            group.subject,
            if group.count() > 1 { "up to " } else { "" },
            age(since),
            shortened(latest.failure.as_deref().unwrap_or_default())
        );
        let finding = Status::Warning.of("sagas", text).count(group.count());
        let finding = finding.advise(group.way_out.advice());
        Some(finding.command("acemq saga list --retrying", self.flags))
    }

    /// The table does not say which lists of steps the workers have. An earlier list is normal after
    /// a deploy, so only a missed due time shows that no worker has it.
    async fn overdue(&self) -> Result<Vec<Finding>> {
        let overdue = Vec::from_iter(self.tallies.iter().filter(|tally| tally.overdue > 0));
        if overdue.is_empty() {
            return Ok(Vec::new());
        }
        let latest = self.store.latest_steps(self.name).await?;
        let (current, earlier): (Vec<_>, Vec<_>) =
            overdue.into_iter().partition(|tally| Some(&tally.steps) == latest.as_ref());
        let finding = |status: Status, tallies: &[&Tally], which: &str| {
            let sample = &tallies.first()?.sample;
            let count = tallies.iter().map(|tally| tally.overdue).sum();
            let instances = counted(count, "unfinished instance");
            let text =
                format!("{} has {instances}{which} that no worker has claimed when due", self.name);
            Some(self.show(status.of("sagas", text).count(count), sample))
        };
        let earlier = finding(Status::Problem, &earlier, " with an earlier list of steps");
        let earlier = earlier.map(|finding| {
            finding
                .advise(
                    "register that list with `with_earlier`; `acemq saga resolve --abandon` ends \
                     an instance without undoing it",
                )
                .command("acemq saga steps", self.flags)
        });
        let current = finding(Status::Warning, &current, "")
            .map(|finding| finding.advise(WayOut::StartWorker.advice()));
        Ok(earlier.into_iter().chain(current).collect())
    }

    fn stalled(&self, status: SagaStatus) -> Option<Finding> {
        let count = self.sum(status, |tally| tally.stalled);
        let instances = counted(count, &format!("{status} instance"));
        let age = elapsed(STALLED);
        let finding = Status::Warning
            .of("sagas", format!("{} has {instances} unchanged for over {age}", self.name))
            .advise("check that a worker for this saga is running")
            .command(
                &format!("acemq saga list --status {status} --unchanged-for {age}"),
                self.flags,
            );
        (count > 0).then(|| finding.count(count))
    }

    fn show(&self, finding: Finding, key: &str) -> Finding {
        finding.command("acemq saga show", &[self.flags, &["--", key]].concat())
    }
}

/// The instances that one finding is about.
struct Group<'a> {
    /// Where they have halted, or what they retry.
    subject: String,
    /// The first of each instance's ways out.
    way_out: WayOut<'a>,
    /// The least recently updated first.
    instances: Vec<&'a SagaInstance>,
    /// Whether a limit may have left some out.
    is_cut: bool,
}

impl Group<'_> {
    fn count(&self) -> u64 {
        self.instances.len() as u64
    }

    fn amount(&self, noun: &str) -> String {
        let at_least = if self.is_cut { "at least " } else { "" };
        format!("{at_least}{}", counted(self.count(), noun))
    }

    /// `10 instances of checkout have`.
    fn have(&self, saga: &str) -> String {
        let verb = if self.count() == 1 { "has" } else { "have" };
        format!("{} of {saga} {verb}", self.amount("instance"))
    }
}

/// Groups the instances in trouble by its kind, its subject and their first way out.
fn groups(
    instances: &[SagaInstance],
) -> BTreeMap<(Trouble, String, WayOut<'_>), Vec<&SagaInstance>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for instance in instances {
        let Some(trouble) = Trouble::of(instance) else { continue };
        let Some(way_out) = diagnose(instance).ways_out.first().copied() else { continue };
        let subject = match trouble {
            Trouble::Halted => instance.current_step().map(|step| step.name.clone()),
            Trouble::Retrying => retried(instance).map(|(what, _)| what),
            Trouble::Unresolved | Trouble::Stranded => None,
        };
        groups.entry((trouble, subject.unwrap_or_default(), way_out)).or_default().push(instance);
    }
    groups
}
