//! Topics made and deleted while the server is killed.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_kafka_client::NewTopic;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::crash::campaign::CampaignContext;
use crate::crash::network::{Stop, cluster, cluster_without_retries};

/// Above this number of topics, deletions take priority.
const TOPICS_MAX: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TopicState {
    There,
    Gone,
    /// Creation or deletion was in flight when the server was killed.
    Unknown,
}

/// A client that makes topics and deletes them.
pub struct TopicMaker {
    topics: BTreeMap<String, TopicState>,
    next: u32,
    rng: StdRng,
}

const PREFIX: &str = "made-";

impl TopicMaker {
    pub fn new(seed: u64) -> Self {
        Self { topics: BTreeMap::new(), next: 0, rng: StdRng::seed_from_u64(seed ^ 0x7091c5) }
    }

    /// Makes and deletes until the server is gone.
    pub async fn run(mut self, shared: Arc<CampaignContext>) -> Result<Self, String> {
        match self.work(&shared).await {
            Err(Stop::Fault(fault)) => Err(format!("making topics: {fault}")),
            Err(Stop::Gone) | Ok(()) => Ok(self),
        }
    }

    async fn work(&mut self, shared: &CampaignContext) -> Result<(), Stop> {
        let mut cluster = cluster_without_retries(&shared.address).await?;
        loop {
            let there: Vec<_> = self.topics.iter().filter(|(_, state)| **state == TopicState::There).collect();
            let deletes = self.rng.random_bool(there.len() as f64 / (2 * TOPICS_MAX) as f64);
            if deletes {
                let name = there[self.rng.random_range(0..there.len())].0.clone();
                self.topics.insert(name.clone(), TopicState::Unknown);
                cluster.delete_topic(&name).await?;
                self.topics.insert(name, TopicState::Gone);
            } else {
                let name = format!("{PREFIX}{}", self.next);
                self.next += 1;
                self.topics.insert(name.clone(), TopicState::Unknown);
                let configs = vec![("retention.ms".to_owned(), "-1".to_owned())];
                let topic = NewTopic { name: name.clone(), partitions: Some(2), replication: Some(1), configs };
                cluster.create_topic(&topic).await?;
                self.topics.insert(name, TopicState::There);
            }
        }
    }

    /// After a restart.
    pub async fn verify(&mut self, shared: &CampaignContext) -> Result<(), String> {
        let mut cluster = cluster(&shared.address).await?;
        let topics = cluster.all_topics().await.map_err(|error| error.to_string())?;
        let mut found: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        found.retain(|name| name.starts_with(PREFIX));
        for (name, state) in &mut self.topics {
            let now = if found.contains(&name.as_str()) { TopicState::There } else { TopicState::Gone };
            if *state != TopicState::Unknown && *state != now {
                return Err(format!("topic {name} was {state:?} and is {now:?}"));
            }
            *state = now;
        }
        match found.iter().find(|name| !self.topics.contains_key(**name)) {
            None => Ok(()),
            Some(name) => Err(format!("no client created {name}")),
        }
    }
}
