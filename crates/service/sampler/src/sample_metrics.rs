//! Exports the lag and the status of readers, and the results of contracts, as Prometheus metrics.
//!
//! The values come from one *sample*, which is a measurement of all readers at one time. The number of series is
//! limited, so it does not grow with the number of groups or partitions.
//!
//! A *reader* is anything that follows the log, such as a consumer group, a view or a sink. Its `distance` has its lag
//! and its predictions. A sample lists the worst readers first, so the limit omits the healthiest. `stuck` lists what
//! will not continue until an operator acts.

use std::collections::BTreeSet;

use daybook_catalog::Catalog;
use daybook_distance::{ContractCheck, ContractResult, Reader, ReaderStatus, Sample, StuckKind};
use metrics::gauge;

const READERS_MAX: usize = 1000;
const PARTITIONS_MAX: usize = 100;

/// Writes a sample as metrics to the current recorder. Use a new recorder each time, so that the series of removed
/// readers end.
pub fn record_series(sample: &Sample, catalog: &Catalog) {
    sample.node.disk_size_bytes.inspect(|bytes| gauge!("daybook_disk_size_bytes").set(*bytes as f64));
    sample.node.disk_available_bytes.inspect(|bytes| gauge!("daybook_disk_available_bytes").set(*bytes as f64));

    for status in ReaderStatus::ALL {
        let count = sample.readers.iter().filter(|reader| reader.distance.status == status).count();
        gauge!("daybook_readers", "status" => status.name()).set(count as f64);
    }
    for kind in StuckKind::ALL {
        let count = sample.stuck.iter().filter(|stuck| stuck.kind == kind).count();
        gauge!("daybook_stuck", "kind" => kind.name()).set(count as f64);
    }
    sample.readers.iter().take(READERS_MAX).for_each(record_reader);
    record_contracts(&sample.check_contracts(catalog, None));

    let mut busy = Vec::new();
    for topic in &sample.topics {
        let Some(skew) = topic.skew() else { continue };
        gauge!("daybook_topic_partition_skew", "topic" => topic.name.clone()).set(skew);
        busy.extend(topic.partitions.iter().map(|partition| (topic, partition)));
    }

    busy.sort_by(|left, right| right.1.write_rate.total_cmp(&left.1.write_rate));
    for (topic, partition) in busy.into_iter().take(PARTITIONS_MAX) {
        let labels = [("topic", topic.name.clone()), ("partition", partition.partition.to_string())];
        gauge!("daybook_partition_write_rate", &labels).set(partition.write_rate);
    }
}

/// A *contract* is a requirement in the configs of a topic, such as how far consumers can replay, and consists of
/// *clauses*. A clause can have several checks, of which the first is the worst, and only that is exported.
fn record_contracts(checks: &[ContractCheck]) {
    let mut seen = BTreeSet::new();
    for ContractCheck { topic, clause, result, .. } in checks {
        if seen.insert((topic, clause)) && *result != ContractResult::Unknown {
            let labels = [("topic", topic.clone()), ("clause", clause.name().to_owned())];
            gauge!("daybook_contract_met", &labels).set(f64::from(*result == ContractResult::Met));
        }
    }
}

fn record_reader(reader: &Reader) {
    let distance = &reader.distance;
    let mut labels = vec![("kind", reader.kind.name().to_owned()), ("reader", reader.name.clone())];

    distance.lag_records.inspect(|lag| gauge!("daybook_reader_lag_records", &labels).set(*lag as f64));
    distance.lag_bytes.inspect(|lag| gauge!("daybook_reader_lag_bytes", &labels).set(*lag as f64));
    distance.lag_seconds.inspect(|lag| gauge!("daybook_reader_lag_seconds", &labels).set(*lag));
    distance.read_rate.inspect(|rate| gauge!("daybook_reader_read_rate", &labels).set(*rate));
    distance.capacity.inspect(|rate| gauge!("daybook_reader_capacity", &labels).set(*rate));
    distance.catch_up_seconds.inspect(|time| gauge!("daybook_reader_catch_up_seconds", &labels).set(*time));
    distance.until_loss_seconds.inspect(|time| gauge!("daybook_reader_until_loss_seconds", &labels).set(*time));
    distance.held_bytes.inspect(|bytes| gauge!("daybook_reader_held_bytes", &labels).set(*bytes as f64));
    distance.held_bytes_max.inspect(|bytes| gauge!("daybook_reader_held_bytes_max", &labels).set(*bytes as f64));
    gauge!("daybook_reader_lost_records", &labels).set(distance.lost_records as f64);

    labels.push(("status", distance.status.name().to_owned()));
    gauge!("daybook_reader_status", &labels).set(1.0);
}
