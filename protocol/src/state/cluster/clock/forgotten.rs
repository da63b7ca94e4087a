//! The expiry times of requests whose records were removed. They matter once state time is set back.

/// The most ranges that are kept.
const RANGES: usize = 16;

/// Disjoint, ascending, inclusive ranges that cover the expiry time of every request whose record was removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Forgotten {
    ranges: Vec<(u64, u64)>,
}
crate::wire_struct!(Forgotten { ranges });

impl Forgotten {
    pub(super) fn until(time_ms: u64) -> Self {
        Self { ranges: vec![(0, time_ms)] }
    }

    pub(super) fn covers(&self, time_ms: u64) -> bool {
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&time_ms))
    }

    /// Adds a time. Beyond [`RANGES`] ranges the two closest are merged, so that a long jump stays uncovered.
    pub(super) fn insert(&mut self, time_ms: u64) {
        if self.covers(time_ms) {
            return;
        }
        self.ranges.insert(self.ranges.partition_point(|(first, _)| *first < time_ms), (time_ms, time_ms));
        let distances = self.ranges.iter().zip(self.ranges.iter().skip(1)).map(|(a, b)| b.0.saturating_sub(a.1));
        if let Some((_, at)) = distances.zip(0..).min().filter(|_| self.ranges.len() > RANGES) {
            let (_, last) = self.ranges.remove(at + 1);
            self.ranges.get_mut(at).into_iter().for_each(|range| range.1 = last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_stays_covered_and_a_jump_does_not() {
        let times: Vec<u64> = (0..100).flat_map(|n| [n * n, 1_000_000 + n * 7]).collect();
        let mut forgotten = Forgotten::default();
        times.iter().for_each(|time| forgotten.insert(*time));
        assert!(times.iter().all(|time| forgotten.covers(*time)) && !forgotten.covers(500_000));
        assert_eq!(forgotten.ranges.len(), RANGES);
    }
}
