//! The geometry of a bar chart of requests over time.

use std::ops::Range;

use symbolon_client::describe::time::format_rounded;

use super::time::utc;

const BARS: u64 = 24;
/// In the units of the template's `viewBox`.
const BAR_WIDTH: u64 = 40;
const HEIGHT: u64 = 100;

pub(super) struct Chart {
    pub(super) bars: Vec<Bar>,
    pub(super) from: String,
    pub(super) until: String,
    pub(super) summary: String,
    /// What the full height stands for.
    pub(super) scale: String,
}

/// Refusals are stacked on the granted requests.
#[derive(Debug)]
pub(super) struct Bar {
    pub(super) x: u64,
    pub(super) granted: u64,
    pub(super) refused: u64,
    pub(super) label: String,
}

impl Chart {
    /// Of times, each with its numbers of granted and refused requests.
    pub(super) fn new(period_ms: Range<u64>, requests: impl Iterator<Item = (u64, u64, u64)>) -> Self {
        let step_ms = period_ms.end.saturating_sub(period_ms.start).div_ceil(BARS).max(1);
        let mut counts = std::collections::BTreeMap::<u64, (u64, u64)>::new();
        for (time_ms, more_granted, more_refused) in requests {
            let (granted, refused) =
                counts.entry((time_ms.saturating_sub(period_ms.start) / step_ms).min(BARS - 1)).or_default();
            // Nodes report these numbers, and the geometry must not overflow.
            *granted += more_granted.min(u32::MAX.into());
            *refused += more_refused.min(u32::MAX.into());
        }
        let tallest = counts.values().map(|(granted, refused)| granted + refused).max().unwrap_or(0);
        let (granted, refused) = counts.values().fold((0, 0), |sum, bar| (sum.0 + bar.0, sum.1 + bar.1));
        // Rounded up, so that a single request shows; the two parts may thus exceed the scale by one.
        let height = |count: u64| (count * (HEIGHT - 1)).div_ceil(tallest.max(1));
        let bar = |(number, (granted, refused)): (u64, (u64, u64))| Bar {
            x: number * BAR_WIDTH,
            granted: height(granted),
            refused: height(refused),
            label: format!(
                "{}: {granted} granted, {refused} refused",
                utc(period_ms.start.saturating_add(number * step_ms))
            ),
        };
        let summary = format!("{granted} granted, {refused} refused");
        Self {
            bars: counts.into_iter().map(bar).collect(),
            from: utc(period_ms.start),
            until: utc(period_ms.end),
            summary,
            scale: format!("{tallest} requests in {}", format_rounded(step_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_scaled_to_the_tallest_and_stay_inside() {
        let chart = Chart::new(0..2_400, [(0, 1, 0), (99, 1, 1), (100, 1, 0), (9_000, 0, 1)].into_iter());
        let bars: Vec<_> = chart.bars.iter().map(|bar| (bar.x, bar.granted, bar.refused)).collect();
        assert_eq!(bars, [(0, 66, 33), (40, 33, 0), (920, 0, 33)]);
        assert!(Chart::new(5..5, std::iter::empty()).bars.is_empty());
    }
}
