//! The report of a full run.

use std::collections::HashSet;

use crate::{list::Mutant, trial::Verdict};

const INTRODUCTION: &str = "\
# Mutants

A mutant is *caught* when a test that names its promise fails with the change and passes without it.
";

pub(crate) fn summary(verdicts: &[(&Mutant, Verdict)]) -> String {
    let caught = verdicts.iter().filter(|(_, verdict)| verdict.is_caught()).count();
    let promises: HashSet<_> = verdicts.iter().map(|(mutant, _)| &mutant.breaks).collect();
    format!("{caught} of {} mutants caught; promises tried: {}", verdicts.len(), promises.len())
}

pub(crate) fn page(mut verdicts: Vec<(&Mutant, Verdict)>) -> String {
    verdicts.sort_by_key(|&(mutant, _)| {
        let (group, number) = mutant.breaks.split_once('-').unwrap_or_default();
        (group, number.parse::<u32>().ok(), &mutant.name)
    });
    let mut page = format!(
        "{INTRODUCTION}\n**{}.**\n\n| promise | mutant | result |\n|---|---|---|\n",
        summary(&verdicts)
    );
    page.extend(verdicts.iter().map(|(Mutant { breaks, name, file, .. }, verdict)| {
        format!("| {breaks} | {name} in {file} | {verdict} |\n")
    }));
    page
}
