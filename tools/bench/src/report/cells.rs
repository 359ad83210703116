//! Findings as the cells of a table.

use crate::{
    finding::{Absolute, Comparison, Measure, Medians, Verdict},
    stats::Estimate,
};

pub(super) fn comparison(comparison: &Comparison) -> Vec<String> {
    let limit = match comparison.measure {
        Measure::Time { at_most } => at_most.map(|limit| format!("≤ {limit:.2}")),
        Measure::Throughput { at_least } => at_least.map(|limit| format!("≥ {limit:.2}")),
    };
    let first = [ratio(comparison), limit_and_verdict(limit, comparison.verdict)];
    first.into_iter().chain(medians(comparison)).collect()
}

pub(super) fn figure(figure: &Absolute) -> Vec<String> {
    let Estimate { median, low, high, .. } = figure.value;
    let with_unit = |value| format!("{} {}", number(value), figure.unit).trim_end().to_owned();
    let spread = match figure.readings.len() {
        1 => "one reading".to_owned(),
        _ => format!("{} to {} at {}", number(low), number(high), confidence(&figure.value)),
    };
    let limit = figure.at_most.map(|limit| format!("≤ {}", with_unit(limit)));
    let value = format!("**{}** ({spread})", with_unit(median));
    vec![figure.name.clone(), value, limit_and_verdict(limit, figure.verdict)]
}

fn ratio(comparison: &Comparison) -> String {
    let of = match comparison.measure {
        Measure::Time { .. } => "time",
        Measure::Throughput { .. } => "throughput",
    };
    let Estimate { median, low, high, .. } = comparison.ratio;
    format!("{of} **{median:.3}** ({low:.3} to {high:.3} at {})", confidence(&comparison.ratio))
}

/// Rounded down, so that it never overstates the confidence.
fn confidence(estimate: &Estimate) -> String {
    format!("{} %", (estimate.confidence * 100.0).floor())
}

fn limit_and_verdict(limit: Option<String>, verdict: Verdict) -> String {
    limit.map_or_else(|| verdict.to_string(), |limit| format!("{limit}: {verdict}"))
}

/// Formats the speed and the CPU time, each as acemq's / the reference's.
fn medians(comparison: &Comparison) -> [String; 2] {
    let both = |unit: &str, of: fn(Medians) -> f64| {
        let [ours, theirs] = [comparison.acemq, comparison.reference].map(|side| number(of(side)));
        format!("{ours} / {theirs} {unit}")
    };
    [
        match comparison.measure {
            Measure::Time { .. } => both("µs each", |side| 1e6 / side.messages_per_second),
            Measure::Throughput { .. } => both("a second", |side| side.messages_per_second),
        },
        both("ms", |side| side.cpu_ms_per_thousand),
    ]
}

/// Formats three significant digits, or all integer digits with thousands separators.
pub(crate) fn number(value: f64) -> String {
    let decimals = (2.0 - value.abs().log10().floor()).clamp(0.0, 4.0) as usize;
    let mut text = format!("{value:.decimals$}");
    if decimals > 0 {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    let first_digit = usize::from(value < 0.0);
    for place in (first_digit + 1..=text.len()).rev().step_by(3).skip(1) {
        text.insert(place, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_has_three_significant_digits_and_commas() {
        let numbers = [0.0, 0.01234, 1.5, 20.0, 99.99, -100.0, 1234.4, 1e7].map(number);
        assert_eq!(numbers, ["0", "0.0123", "1.5", "20", "100", "-100", "1,234", "10,000,000"]);
    }
}
