//! Readers: one that follows while writers write, and the one that checks everything after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_kafka_client::{ClientError, Cluster, FetchLimits, OffsetQuery, TopicPartition};
use daybook_record::BatchError;
use daybook_types::{Offset, PartitionIndex};

use crate::crash::campaign::CampaignContext;
use crate::crash::network::{Stop, cluster, cluster_without_retries};

/// Reads new records until the server is killed. Records that were read must also persist.
pub async fn follow(shared: Arc<CampaignContext>) -> Result<(), String> {
    match follow_until(&shared).await {
        Stop::Gone => Ok(()),
        Stop::Fault(fault) => Err(format!("following: {fault}")),
    }
}

async fn follow_until(shared: &CampaignContext) -> Stop {
    let mut cluster = match cluster_without_retries(&shared.address).await {
        Ok(cluster) => cluster,
        Err(stop) => return stop,
    };
    loop {
        let positions = positions(shared, |partition_index| shared.histories[partition_index].lock().seen_end());
        let limits = FetchLimits { wait_ms_max: 100, ..FetchLimits::default() };
        match cluster.fetch(limits, &positions).await {
            Ok(fetched) => {
                for (at, records) in fetched {
                    if let Err(fault) = read(shared, &at, positions[&at].0, &records) {
                        return Stop::Fault(fault);
                    }
                }
            }
            Err(error) => return error.into(),
        }
    }
}

/// Reads everything from `from` on, of a partition by its index, to the end.
pub async fn verify(shared: &CampaignContext, from: impl Fn(usize) -> i64) -> Result<(), String> {
    let text = |error: ClientError| error.to_string();
    let mut cluster = cluster(&shared.address).await?;
    let starts = ends(shared, &mut cluster, OffsetQuery::Earliest).await.map_err(text)?;
    if let Some((at, start)) = starts.iter().find(|(_, start)| start.0 != 0) {
        return Err(format!("{at:?} starts at {start}"));
    }
    let ends = ends(shared, &mut cluster, OffsetQuery::Latest).await.map_err(text)?;
    let mut positions = positions(shared, from);
    loop {
        positions.retain(|at, next| *next < ends[at]);
        if positions.is_empty() {
            break;
        }
        let fetched = cluster.fetch(FetchLimits::default(), &positions).await.map_err(text)?;
        if fetched.is_empty() {
            return Err(format!("nothing comes of {positions:?}, though they end at {ends:?}"));
        }
        for (at, records) in fetched {
            let next = read(shared, &at, positions[&at].0, &records)?;
            positions.insert(at, Offset(next));
        }
    }
    for (tested, history) in shared.partitions.iter().zip(&shared.histories) {
        let end = ends[&TopicPartition::new(&tested.topic, PartitionIndex(tested.partition))];
        history.lock().assert_complete(end.0).map_err(|fault| format!("{tested:?}: {fault}"))?;
    }
    Ok(())
}

async fn ends(
    shared: &CampaignContext,
    cluster: &mut Cluster,
    query: OffsetQuery,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let wanted = positions(shared, |_| 0).into_keys().map(|at| (at, query)).collect();
    let found = cluster.list_offsets(&wanted).await?;
    Ok(found.into_iter().map(|(at, found)| (at, found.offset.unwrap_or(Offset::NONE))).collect())
}

fn positions(shared: &CampaignContext, from: impl Fn(usize) -> i64) -> BTreeMap<TopicPartition, Offset> {
    let position = |(index, tested): (usize, &crate::crash::campaign::TestPartition)| {
        (TopicPartition::new(&tested.topic, PartitionIndex(tested.partition)), Offset(from(index)))
    };
    shared.partitions.iter().enumerate().map(position).collect()
}

/// Records the data starting at `from`. Returns the offset after the last record.
fn read(shared: &CampaignContext, at: &TopicPartition, from: i64, records: &Bytes) -> Result<i64, String> {
    let is_fetched =
        |tested: &crate::crash::campaign::TestPartition| tested.topic == at.topic && tested.partition == at.partition.0;
    let partition_index = shared.partitions.iter().position(is_fetched).expect("only these are asked for");
    let mut history = shared.histories[partition_index].lock();
    let fail = |fault: String| format!("{at:?}: {fault}");
    let mut next = from;
    for batch in daybook_record::batches(records.clone()) {
        let (_, batch) = match batch {
            Ok(batch) => batch,
            // The response ends with a partial batch.
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => return Err(fail(format!("after offset {next}: {error}"))),
        };
        daybook_record::verify(&batch).map_err(|error| fail(format!("after offset {next}: {error}")))?;
        for record in daybook_record::records(&batch).map_err(|error| fail(error.to_string()))? {
            let record = record.map_err(|error| fail(format!("after offset {next}: {error}")))?;
            // The first batch may begin before the offset asked for.
            if record.offset.0 < from {
                continue;
            }
            if record.offset.0 != next {
                return Err(fail(format!("offset {} comes where {next} should", record.offset)));
            }
            history.read(partition_index as u32, |writer| shared.is_idempotent(writer), &record).map_err(fail)?;
            next += 1;
        }
    }
    Ok(next)
}
