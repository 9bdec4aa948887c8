//! The topic of a run, and the connections over which it is driven.

use std::collections::BTreeMap;

use daybook_client::leaders::wait_for_leaders;
use daybook_client::session::Session;
use daybook_kafka_client::{Cluster, NewTopic, TopicView, Wire};
use daybook_types::{NodeId, PartitionIndex};

use crate::arguments::Load;

/// The topic of a run; created for the run unless the user specified one.
#[derive(Debug)]
pub struct BenchTopic {
    pub cluster: Cluster,
    pub topic: TopicView,
    is_created_for_run: bool,
    is_kept: bool,
}

impl BenchTopic {
    pub async fn open(session: &Session, load: &Load) -> anyhow::Result<Self> {
        let mut cluster = session.connect().await?;
        if let Some(name) = &load.topic {
            let topic = cluster.topic(name, false).await?;
            return Ok(Self { cluster, topic, is_created_for_run: false, is_kept: true });
        }
        let name = format!("daybook-bench-{}-{}", std::process::id(), crate::payload::now());
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(load.partitions.into()),
            replication: None,
            configs: load.configs.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect(),
        };
        cluster.create_topic(&topic).await?;
        let topic = wait_for_leaders(&mut cluster, &name).await?;
        Ok(Self { cluster, topic, is_created_for_run: true, is_kept: load.keep_topic })
    }

    /// Whether the topic was made for this run, and so is empty at its start.
    pub fn is_created_for_run(&self) -> bool {
        self.is_created_for_run
    }

    /// Cleans up, whether or not the run succeeded.
    pub async fn close<T>(mut self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if !self.is_created_for_run || self.is_kept {
            return result;
        }
        let deleted = self.cluster.delete_topic(&self.topic.name).await;
        let value = result?;
        deleted?;
        Ok(value)
    }

    /// Connection `n` takes every `count`-th partition, starting at `n`. With more connections than partitions, several
    /// share a partition. If a connection's partitions have several leaders, one connection is opened per leader.
    pub async fn lanes(&mut self, count: u16) -> anyhow::Result<Vec<Lane>> {
        let all: Vec<_> = self.topic.partitions.iter().map(|p| p.partition).collect();
        let mut lanes = Vec::new();
        for (share, partitions) in shares(&all, count.into()).into_iter().enumerate() {
            let mut by_leader: BTreeMap<NodeId, Vec<PartitionIndex>> = BTreeMap::new();
            for partition in partitions {
                let leader = self.cluster.leader(&self.topic.name, partition).await?;
                by_leader.entry(leader).or_default().push(partition);
            }
            for partitions in by_leader.into_values() {
                let wire = self.cluster.open_leader(&self.topic.name, partitions[0]).await?;
                lanes.push(Lane { share, wire, partitions });
            }
        }
        Ok(lanes)
    }
}

/// A connection and its partitions (at least one).
#[derive(Debug)]
pub struct Lane {
    /// Index among the connections that the user requested.
    pub share: usize,
    pub wire: Wire,
    pub partitions: Vec<PartitionIndex>,
}

pub(crate) fn shares<T: Copy>(all: &[T], count: usize) -> Vec<Vec<T>> {
    (0..count)
        .map(|share| match share < all.len() {
            true => all.iter().skip(share).step_by(count).copied().collect(),
            false => vec![all[share % all.len()]],
        })
        .collect()
}
