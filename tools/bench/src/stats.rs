//! The median and its confidence interval.

use serde::Serialize;

/// The target confidence. Reaching it takes at least six readings.
pub(crate) const CONFIDENCE: f64 = 0.95;

/// A median and its confidence interval.
///
/// The bounds are order statistics (an inverted sign test), so they assume no distribution and
/// resist outliers.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Estimate {
    pub(crate) median: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
    /// The confidence level of the interval.
    pub(crate) confidence: f64,
}

impl Estimate {
    /// `None` without readings.
    pub(crate) fn of(mut readings: Vec<f64>) -> Option<Self> {
        readings.sort_by(f64::total_cmp);
        let count = readings.len();
        let (outside, confidence) = interval(count)?;
        Some(Self {
            median: f64::midpoint(readings[(count - 1) / 2], readings[count / 2]),
            low: readings[outside],
            high: readings[count - 1 - outside],
            confidence,
        })
    }
}

/// Returns how many of `count` sorted readings to exclude at each end, and the resulting
/// confidence.
///
/// Each reading is below the true median with probability 1/2. The true median lies below the
/// interval exactly when at most `outside` readings do, which is a binomial tail.
fn interval(count: usize) -> Option<(usize, f64)> {
    if count == 0 {
        return None;
    }
    let mut combinations = 1.0;
    let mut tail = 0.0;
    let mut found = None;
    for outside in 0..count.div_ceil(2) {
        tail += combinations * 0.5_f64.powf(count as f64);
        combinations *= (count - outside) as f64 / (outside + 1) as f64;
        let confidence = 1.0 - 2.0 * tail;
        if found.is_some() && confidence < CONFIDENCE {
            break;
        }
        found = Some((outside, confidence.max(0.0)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(readings: &[f64]) -> Estimate {
        Estimate::of(readings.to_vec()).unwrap()
    }

    #[test]
    fn median_of_even_count_averages_middle_two() {
        assert_eq!(of(&[4.0, 1.0, 3.0, 2.0]).median, 2.5);
        assert_eq!(of(&[5.0, 1.0, 3.0]).median, 3.0);
    }

    #[test]
    fn no_readings_give_no_estimate() {
        assert_eq!(Estimate::of(Vec::new()), None);
    }

    #[test]
    fn few_readings_give_full_range_and_low_confidence() {
        let estimate = of(&[3.0, 1.0, 2.0]);
        assert_eq!((estimate.low, estimate.high), (1.0, 3.0));
        assert_eq!(estimate.confidence, 0.75);
        assert_eq!(of(&[7.0]).confidence, 0.0);
    }

    /// From published tables of the sign test's interval at 95 %.
    #[test]
    fn interval_matches_sign_test_tables() {
        for (count, outside, confidence) in
            [(6, 0, 0.9688), (9, 1, 0.9609), (15, 3, 0.9648), (20, 5, 0.9586), (25, 7, 0.9567)]
        {
            let (found, level) = interval(count).unwrap();
            assert_eq!(found, outside, "{count} readings");
            assert!((level - confidence).abs() < 1e-4, "{count} readings: {level}");
        }
    }

    #[test]
    fn outlier_does_not_move_median_or_interval() {
        let mut readings: Vec<f64> = (1..=15).map(f64::from).collect();
        let without_outlier = of(&readings);
        readings[14] = 1e9;
        assert_eq!(of(&readings), without_outlier);
    }
}
