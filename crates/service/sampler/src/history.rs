//! Remembers the recent rates and lags of the node, its topics and its readers, for the plots of the console.
//!
//! Each *series* has three ring buffers of a fixed size, whose points average 1, 12 and 120 samples. So recent times
//! are precise, and old ones are coarse. The history is only in memory, because it matters most when the disk is full
//! or the cluster has no leader.
//!
//! A *reader* is anything that follows the log, such as a consumer group, a view or a sink. A *sample* measures all
//! readers at one time, and lists the worst first. The `distance` of a reader has its lag and its read rate.

use std::collections::{HashMap, VecDeque};

use daybook_distance::{ReaderKind, Sample};

/// The samples in one point of each ring. With the default interval, the rings cover 15 minutes, 3 hours and 30 hours.
const RESOLUTIONS: [u32; 3] = [1, 12, 120];
const POINTS_MAX: usize = 180;
/// The worst readers and the busiest topics are always recorded, this many of each.
const ALWAYS_RECORDED: usize = 500;
/// The limit on all series. Those that are not always recorded remain until their room is needed. A full series takes
/// 11 KB.
const SERIES_MAX: usize = 2000;

const NODE_COLUMNS: &[&str] = &[
    "write_rate",
    "write_bytes_rate",
    "read_rate",
    "read_bytes_rate",
    "latency_p50_seconds",
    "latency_p99_seconds",
    "disk_used_bytes",
    "disk_available_bytes",
];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HistoryOf {
    Node,
    Topic(String),
    Reader(ReaderKind, String),
}

/// Named columns with one value for each time, oldest first.
#[derive(Debug, PartialEq)]
pub struct Plot {
    pub time_ms: Vec<i64>,
    pub columns: Vec<(&'static str, Vec<Option<f32>>)>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    series: HashMap<HistoryOf, Series>,
    samples: u64,
    latency_buckets: Vec<(f64, u64)>,
}

#[derive(Debug, Default)]
struct Series {
    rings: [Ring; 3],
    /// The number of the last sample at which the series was plotted or was among those that are always recorded. The
    /// series with the lowest numbers are dropped first.
    wanted: u64,
    /// The number of the last sample that had a value for it. A series ends when its topic or reader is gone.
    recorded: u64,
}

#[derive(Debug, Default)]
struct Ring {
    time_ms: VecDeque<i64>,
    /// Point after point. An unknown value is NaN.
    values: VecDeque<f32>,
    /// For each column, the sum and the number of the values of the next point.
    sums: Vec<(f64, u32)>,
    samples: u32,
}

impl History {
    /// Adds a sample to the series of the node, its topics and its readers. `latency_buckets` has the upper bounds of a
    /// histogram with their cumulative counts.
    pub fn record(&mut self, sample: &Sample, latency_buckets: Vec<(f64, u64)>) {
        self.samples += 1;
        let node = self.node_values(sample, latency_buckets);
        self.add(HistoryOf::Node, 0, sample.time_ms, &node);

        for (rank, topic) in sample.busiest_topics().into_iter().enumerate() {
            let values = [topic.write_rate, topic.write_bytes_rate, topic.bytes as f64].map(Some);
            self.add(HistoryOf::Topic(topic.name.clone()), rank, sample.time_ms, &values);
        }
        for (rank, reader) in sample.readers.iter().enumerate() {
            let distance = &reader.distance;
            let values = [distance.lag_records.map(|lag| lag as f64), distance.lag_seconds, distance.read_rate];
            self.add(HistoryOf::Reader(reader.kind, reader.name.clone()), rank, sample.time_ms, &values);
        }

        self.series.retain(|_, series| series.recorded == self.samples);
        if self.series.len() > SERIES_MAX {
            let mut all = Vec::from_iter(self.series.drain());
            all.sort_by_key(|(_, series)| std::cmp::Reverse(series.wanted));
            self.series.extend(all.into_iter().take(SERIES_MAX));
        }
    }

    /// The recorded values since `since_ms`, at the finest resolution that reaches back that far. If the series is not
    /// being recorded, this starts it.
    pub fn plot(&mut self, of: HistoryOf, since_ms: i64) -> Plot {
        let names = match of {
            HistoryOf::Node => NODE_COLUMNS,
            HistoryOf::Topic(_) => &["write_rate", "write_bytes_rate", "bytes"],
            HistoryOf::Reader(..) => &["lag_records", "lag_seconds", "read_rate"],
        };
        let series = self.series.entry(of).or_default();
        series.wanted = self.samples;

        let reaches = |ring: &&Ring| ring.time_ms.len() < POINTS_MAX || ring.time_ms[0] <= since_ms;
        let [finer @ .., coarsest] = &series.rings;
        let ring = finer.iter().find(reaches).unwrap_or(coarsest);
        let first = ring.time_ms.partition_point(|time| *time < since_ms);

        let column = |(index, name): (usize, &&'static str)| {
            let values = ring.values.iter().skip(first * names.len() + index).step_by(names.len());
            (*name, values.map(|value| Some(*value).filter(|value| value.is_finite())).collect())
        };
        let columns = names.iter().enumerate().map(column).collect();
        Plot { time_ms: ring.time_ms.range(first..).copied().collect(), columns }
    }

    fn add(&mut self, of: HistoryOf, rank: usize, time_ms: i64, values: &[Option<f64>]) {
        let is_wanted = rank < ALWAYS_RECORDED;
        let series = if is_wanted { Some(self.series.entry(of).or_default()) } else { self.series.get_mut(&of) };
        let Some(series) = series else { return };

        series.recorded = self.samples;
        if is_wanted {
            series.wanted = self.samples;
        }
        series.rings.iter_mut().zip(RESOLUTIONS).for_each(|(ring, resolution)| ring.add(time_ms, values, resolution));
    }

    fn node_values(&mut self, sample: &Sample, buckets: Vec<(f64, u64)>) -> [Option<f64>; NODE_COLUMNS.len()] {
        let mut written = 0.0;
        let mut written_bytes = 0.0;
        let mut read = 0.0;
        let mut read_bytes = 0.0;
        for topic in &sample.topics {
            written += topic.write_rate;
            written_bytes += topic.write_bytes_rate;
        }
        for part in sample.readers.iter().flat_map(|reader| &reader.topics) {
            let Some(rate) = part.distance.read_rate.filter(|rate| *rate > 0.0) else { continue };
            let Some(topic) = sample.topic(&part.topic) else { continue };
            let records: f64 = topic.partitions.iter().map(|one| (one.end_offset - one.start_offset) as f64).sum();
            read += rate;
            read_bytes += rate * topic.bytes as f64 / records.max(1.0);
        }

        let earlier = std::mem::replace(&mut self.latency_buckets, buckets);
        let pairs = self.latency_buckets.iter().zip(earlier);
        let recent =
            Vec::from_iter(pairs.map(|((bound, count), (_, earlier))| (*bound, count.saturating_sub(earlier))));

        let available = sample.node.disk_available_bytes.map(|bytes| bytes as f64);
        let used = sample.node.disk_size_bytes.zip(available).map(|(size, available)| size as f64 - available);
        let median = quantile(&recent, 0.5);
        let slow = quantile(&recent, 0.99);
        [Some(written), Some(written_bytes), Some(read), Some(read_bytes), median, slow, used, available]
    }
}

impl Ring {
    fn add(&mut self, time_ms: i64, values: &[Option<f64>], resolution: u32) {
        // The clock was set back.
        if self.time_ms.back().is_some_and(|last| *last > time_ms) {
            *self = Self::default();
        }

        self.sums.resize(values.len(), (0.0, 0));
        for ((sum, count), value) in self.sums.iter_mut().zip(values) {
            *sum += value.unwrap_or(0.0);
            *count += u32::from(value.is_some());
        }
        self.samples = (self.samples + 1) % resolution;
        if self.samples > 0 {
            return;
        }

        if self.time_ms.len() == POINTS_MAX {
            self.time_ms.pop_front();
            self.values.drain(..values.len());
        }
        self.time_ms.reserve_exact(POINTS_MAX - self.time_ms.len());
        self.values.reserve_exact(POINTS_MAX * values.len() - self.values.len());
        self.time_ms.push_back(time_ms);
        self.values.extend(self.sums.drain(..).map(|(sum, count)| (sum / f64::from(count)) as f32));
    }
}

/// Interpolates within a bucket, as Prometheus does.
fn quantile(buckets: &[(f64, u64)], fraction: f64) -> Option<f64> {
    let rank = fraction * buckets.last().filter(|(_, count)| *count > 0)?.1 as f64;
    let index = buckets.iter().position(|(_, count)| *count as f64 >= rank)?;
    let (low, below) = index.checked_sub(1).map_or((0.0, 0), |index| buckets[index]);
    let (high, count) = buckets[index];

    let within = (rank - below as f64) / (count - below) as f64;
    Some(if high.is_finite() { low + (high - low) * within } else { low })
}

#[cfg(test)]
mod tests;
