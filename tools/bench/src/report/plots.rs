//! Findings as plots.

use anyhow::Result;

use crate::{
    finding::{Comparison, Growth, Measure},
    plot::{self, Group, Ratio, Value},
    stats::Estimate,
};

/// Time ratios are inverted, so that further right is faster in every row.
pub(super) fn speed(rows: &[(&str, &Comparison)]) -> Result<String> {
    let ratios = rows.iter().map(|&(label, comparison)| {
        let Estimate { median, low, high, .. } = comparison.ratio;
        let (value, limit) = match comparison.measure {
            Measure::Throughput { at_least } => (comparison.ratio.into(), at_least),
            Measure::Time { at_most } => (
                Value { median: median.recip(), low: high.recip(), high: low.recip() },
                at_most.map(f64::recip),
            ),
        };
        Ratio { label, value, limit }
    });
    let title = "Speed of acemq over the reference's (right is faster)";
    plot::ratios(title, &ratios.collect::<Vec<_>>())
}

pub(super) fn usage(rows: &[(&str, &Comparison)]) -> Result<String> {
    let groups = rows.iter().map(|&(label, Comparison { acemq, reference, .. })| {
        let (ours, theirs) = (acemq.cpu_ms_per_thousand, reference.cpu_ms_per_thousand);
        Group { label, bars: vec![(theirs > 0.0).then(|| Value::from(ours / theirs))] }
    });
    let title = "CPU time of acemq over the reference's (shorter is better)";
    plot::grouped_bars(title, &["CPU time"], &groups.collect::<Vec<_>>())
}

pub(super) fn growth(growth: &Growth) -> Result<String> {
    let sizes: Vec<_> = growth.points.iter().map(|(size, _)| *size).collect();
    let line = |of: fn(&Comparison) -> Value| growth.points.iter().map(|(_, it)| of(it)).collect();
    let rates = [
        line(|it| it.acemq.messages_per_second.into()),
        line(|it| it.reference.messages_per_second.into()),
    ];
    let ratios = [line(|it| it.ratio.into()), line(|_| 1.0.into())];
    let panels = [("Messages a second", rates), ("Throughput over the reference's", ratios)];
    plot::lines(&growth.axis, &sizes, ["acemq", "reference"], &panels)
}
