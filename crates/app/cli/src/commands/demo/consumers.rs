//! The consumer groups of `daybook demo`. Each has one member, which processes only a limited number of records in each
//! step. So one of them can be made too slow, and the console has a reader that falls behind.

use daybook_client::positions::{self, Start};
use daybook_client::session::Session;
use daybook_kafka_client::{Cluster, FetchLimits, Membership};
use daybook_record::{batches, records};

const FETCH_BYTES_MAX: i32 = 8 * 1024;

pub struct Consumer {
    cluster: Cluster,
    group: &'static str,
    membership: Membership,
    records_max: usize,
}

impl Consumer {
    pub async fn connect(
        session: &Session,
        group: &'static str,
        topic: &str,
        records_max: usize,
    ) -> anyhow::Result<Self> {
        let membership = Membership::new(group, &format!("{group}-1"), topic);
        Ok(Self { cluster: session.connect().await?, group, membership, records_max })
    }

    pub async fn step(&mut self) -> anyhow::Result<()> {
        let cluster = &mut self.cluster;
        let partitions = self.membership.heartbeat(cluster).await?;
        if partitions.is_empty() {
            return Ok(());
        }

        let mut offsets = positions::find(cluster, &partitions, &Start::Committed(self.group.to_owned())).await?;
        let starts = positions::find(cluster, &partitions, &Start::Beginning).await?;
        offsets.values_mut().zip(starts.into_values()).for_each(|(offset, start)| *offset = start.max(*offset));

        let limits = FetchLimits { wait_ms_max: 0, partition_bytes_max: FETCH_BYTES_MAX, ..FetchLimits::default() };
        let mut unread = Vec::new();
        for (partition, bytes) in cluster.fetch(limits, &offsets).await? {
            for batch in batches(bytes).without_truncated() {
                let (_, batch) = batch?;
                let new = records(&batch)?.flatten().filter(|record| Some(&record.offset) >= offsets.get(&partition));
                unread.extend(new.map(|record| (record.timestamp, record.offset, partition.clone())));
            }
        }

        unread.sort();
        for (_, offset, partition) in unread.into_iter().take(self.records_max) {
            offsets.entry(partition).and_modify(|next| *next = offset.next().max(*next));
        }
        Ok(self.membership.commit(cluster, &offsets).await?)
    }
}
