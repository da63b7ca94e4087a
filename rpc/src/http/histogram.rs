//! Histograms with fixed buckets.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Exposition;

/// The upper bounds of the buckets for a request's latency, in microseconds.
pub const LATENCY_MICROS: &[u64] = &[
    1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000, 60_000_000,
];

/// A histogram of integers with fixed buckets, which threads can update concurrently.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [u64],
    unit: u32,
    /// One count for each bound, and one for values above them all; each value is in one bucket.
    buckets: Vec<AtomicU64>,
    sum: AtomicU64,
}

impl Histogram {
    /// Creates a histogram with these ascending upper bounds. Values and bounds are divided by `unit` when they are
    /// written.
    #[must_use]
    pub fn new(bounds: &'static [u64], unit: u32) -> Self {
        let buckets = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, unit, buckets, sum: AtomicU64::new(0) }
    }

    /// Counts a value.
    pub fn observe(&self, value: u64) {
        let at = self.bounds.partition_point(|bound| *bound < value);
        if let Some(bucket) = self.buckets.get(at) {
            bucket.fetch_add(1, Ordering::Relaxed);
            self.sum.fetch_add(value, Ordering::Relaxed);
        }
    }

    /// The number of values observed.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// Converts a value to the exported unit.
    fn shown(&self, value: u64) -> f64 {
        value as f64 / f64::from(self.unit)
    }
}

impl Exposition {
    /// Writes a family with one histogram for each set of labels.
    pub fn histograms<'a>(
        &mut self,
        (name, help): (&str, &str),
        labels: &[&str],
        series: impl IntoIterator<Item = (Vec<String>, &'a Histogram)>,
    ) {
        self.family(name, "histogram", help);
        let [bucket_name, sum_name, count_name] = ["bucket", "sum", "count"].map(|part| format!("{name}_{part}"));
        for (texts, histogram) in series {
            let pairs: Vec<(&str, &str)> = labels.iter().copied().zip(texts.iter().map(String::as_str)).collect();
            let sum = histogram.shown(histogram.sum.load(Ordering::Relaxed));
            let mut count = 0;
            let bounds = histogram.bounds.iter().map(|bound| histogram.shown(*bound).to_string());
            for (bucket, bound) in histogram.buckets.iter().zip(bounds.chain(["+Inf".to_owned()])) {
                count += bucket.load(Ordering::Relaxed);
                let within = [pairs.as_slice(), &[("le", bound.as_str())]].concat();
                self.sample(&bucket_name, &within, count);
            }
            self.sample(&sum_name, &pairs, sum);
            self.sample(&count_name, &pairs, count);
        }
    }
}
