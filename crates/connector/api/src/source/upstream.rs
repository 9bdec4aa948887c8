//! The trait that each kind of source implements, and what the node provides to it.
//!
//! The *upstream* is the system that a source reads, such as PostgreSQL or Kafka. [`Upstream`] checks it, copies its
//! data, and cleans up when the source is dropped. [`SourceContext`] gives these calls the definition, the shard and
//! the status. It also returns the *progress*: the state that the source has stored with its last write, and from which
//! it continues. The functions at the end create the topics of captured tables.
//!
//! A *step* is one numbered write of a source. The *lineage*, a part of the progress, records to which tables and
//! columns the options apply after renames. A *promotion* ends the copy of a Kafka or KurrentDB source, so that clients
//! can write to its topics.
//!
//! A *captured* table is one that a source copies from a database into a topic. The *shard* is the replicated log, and
//! a *fenced* handle to it proposes only in one Raft term. A *schema version* of a topic lists the names and ids that
//! the columns had at one time, so that older records stay readable after a rename.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_account::TemporaryFiles;
use daybook_catalog::{Topic, topic_config};
use daybook_command::{AdvanceSource, CreateTopic, RegisterColumns};
use daybook_connector_statements::options::tls_remedy;
use daybook_connector_statements::source::{
    DatabaseSource, Lineage, SourceDefinition, SourceKind, SourceStatus, TableName, UpstreamCounter, UpstreamTable,
};
use daybook_event_store::EventStore;
use daybook_handle::{ServiceHandle, ShardClient, ShardHandle};
use daybook_queues::persistent_subscription::Subscriptions;
use daybook_state::definition::StoredSource;
use daybook_types::{TopicId, TopicName};
use metrics::counter;
use tokio::sync::watch;
use uuid::Uuid;

use crate::source::{CaptureError, CatchUps, ComparisonRequests};

/// Limits the topics that one entry creates, because the log applies nothing else meanwhile.
const TOPICS_PER_ENTRY_MAX: usize = 500;

/// The declaration of a kind of source.
#[derive(Clone, Copy, Debug)]
pub struct UpstreamKind {
    /// Its names and options.
    pub source: SourceKind,
    /// Creates the implementation, without connecting.
    pub upstream: fn(&NodeParts) -> Box<dyn Upstream>,
}

/// The services of the node that only some kinds need.
pub struct NodeParts {
    pub subscriptions: ServiceHandle<Subscriptions>,
    pub temporary_files: TemporaryFiles,
}

/// A kind of system that a source reads. Each call has a thread of its own, and can be cancelled at any wait.
#[async_trait]
pub trait Upstream: Send + Sync {
    /// Checks that the source can work as defined, and returns warnings. Creates nothing. With `is_new`, the objects
    /// that it would create must not exist yet.
    async fn examine(&self, context: &SourceContext, is_new: bool) -> Result<Vec<String>, CaptureError>;

    /// Connects, reports the state `Copying` or `Streaming`, and writes to the log from the stored progress on. Returns
    /// `Ok` only if a promotion is requested and everything up to the upstream end is applied.
    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError>;

    /// The captured tables of a database, with SQL types that hold the values up to `progress`.
    async fn tables(&self, _context: &SourceContext, _progress: &Bytes) -> Result<Vec<UpstreamTable>, CaptureError> {
        Ok(Vec::new())
    }

    /// The last values of the sequences of these tables of a database, for `ALTER SINK … FINISH`.
    async fn counters(
        &self,
        _source: &DatabaseSource,
        _tables: &[TableName],
    ) -> Result<Vec<UpstreamCounter>, CaptureError> {
        Ok(Vec::new())
    }

    /// Renews the figures in the status of a source that is paused, stopped or about to retry.
    async fn observe(&self, _context: &SourceContext) -> Result<(), CaptureError> {
        Ok(())
    }

    /// The position here that replaces a checkpoint of an upstream reader.
    async fn map_position(&self, context: &SourceContext, _position: &str) -> Result<u64, CaptureError> {
        Err(CaptureError::new(format!("a source FROM {} has no map of positions", context.source.kind)))
    }

    /// Removes the upstream objects of a dropped source, and describes each action.
    async fn remove(&self, _context: &SourceContext) -> Result<Vec<String>, CaptureError> {
        Ok(Vec::new())
    }
}

/// One source on this node.
#[derive(Clone, Debug)]
pub struct SourceContext {
    pub source: SourceDefinition,
    /// In [`Upstream::run`], it is fenced to one term.
    pub store: EventStore,
    pub status: watch::Sender<SourceStatus>,
    /// The clients that wait until the source has caught up with its database.
    pub catch_ups: CatchUps,
    /// Only [`Upstream::run`] of a database answers them.
    pub comparisons: ComparisonRequests,
    pub temporary_files: TemporaryFiles,
}

impl SourceContext {
    pub fn shard(&self) -> &ShardHandle {
        self.store.shard()
    }

    /// The options of a source that reads a database, with the lineage of its stored progress, and the tables of its
    /// stored definition.
    pub fn database(&self) -> Result<DatabaseSource, CaptureError> {
        let lineage = Lineage::of_progress(&self.shard().source_progress(&self.source.name).body);
        let mut source = DatabaseSource::of(&self.source)?.with_lineage(lineage);
        source.stored_tables = self.stored_database().map(|stored| stored.tables).unwrap_or_default();
        Ok(source)
    }

    /// The definition in the log. It differs from `source` while a statement that alters the source is checked.
    fn stored_database(&self) -> Option<DatabaseSource> {
        let stored = self.shard().definitions().get(&self.source.name).cloned()?;
        DatabaseSource::of(&SourceDefinition::parse(&stored.text, &[self.source.kind]).ok()?).ok()
    }

    /// The stored progress, after all steps that an earlier connection has proposed.
    pub async fn progress(&self) -> Result<StoredSource, CaptureError> {
        // Steps of an earlier connection can still be in flight. This proposes an empty step with the number 0, which
        // the log always refuses, but only after it has applied the earlier ones.
        let _ = self
            .shard()
            .propose(AdvanceSource { source: self.source.name.clone(), ..AdvanceSource::default() })
            .await?;
        Ok(self.shard().source_progress(&self.source.name))
    }

    /// Adds to the metrics of what the source has written.
    pub fn count(&self, records: u64, events: u64) {
        counter!("daybook_source_records_total", "source" => self.source.name.clone()).increment(records);
        counter!("daybook_source_events_total", "source" => self.source.name.clone()).increment(events);
    }

    /// Hides the secrets of the source, and says how to continue if TLS has failed.
    pub(crate) fn explain(&self, error: CaptureError) -> CaptureError {
        let Ok(options) = self.source.resolve() else { return error };
        let remedy = tls_remedy(&error.what).map(str::to_owned).or(error.remedy);
        CaptureError { what: options.redact(&error.what), remedy, ..error }
    }
}

/// The part of each declaration that is needed to parse statements and definitions.
pub fn source_kinds(kinds: &[UpstreamKind]) -> Vec<SourceKind> {
    kinds.iter().map(|kind| kind.source).collect()
}

/// Returns the source's topic of that name, creating it if necessary. A new topic never deletes the record of a current row:
/// it is compacted if its table `has_key`, and otherwise keeps everything.
pub async fn ensure_table_topic(
    shard: &ShardHandle,
    source: &DatabaseSource,
    name: &str,
    has_key: bool,
) -> Result<Arc<Topic>, CaptureError> {
    if shard.catalog().is_reserved(name) {
        let error = CaptureError::new(format!("the name {name} is reserved for an internal topic"));
        return Err(error.remedy("Change the source's option \"topic\".").of_table());
    }
    if let Some(topic) = shard.catalog().topic(name) {
        return Ok(Arc::clone(topic));
    }

    let refused = |cause: String| {
        let error = CaptureError::new(format!("cannot create the topic {name}: {cause}"));
        error.remedy("Check the source's options \"topic\" and \"partitions\".").of_table()
    };

    let legal = TopicName::new(name).map_err(|error| refused(error.to_string()))?;
    let answer = shard.propose(creation(source, legal, has_key)).await?;
    // Another caller can have created it first.
    let created = shard.catalog().topic(name).cloned();
    created.ok_or_else(|| refused(answer.err().map_or("it was deleted".to_owned(), |refusal| refusal.to_string())))
}

/// Creates many topics in few entries, because each change of the catalog costs its readers in proportion to its size.
/// Each name comes with whether its table has a key. Only [`ensure_table_topic`] reports a refusal.
pub async fn create_table_topics(
    shard: &ShardHandle,
    source: &DatabaseSource,
    topics: &[(String, bool)],
) -> Result<(), CaptureError> {
    for topics in topics.chunks(TOPICS_PER_ENTRY_MAX) {
        let commands = {
            let catalog = shard.catalog();
            let missing = topics.iter().filter(|(name, _)| catalog.topic(name).is_none() && !catalog.is_reserved(name));
            Vec::from_iter(
                missing.filter_map(|(name, has_key)| Some(creation(source, TopicName::new(name).ok()?, *has_key))),
            )
        };
        if !commands.is_empty() {
            shard.propose_all(commands).await?;
        }
    }
    Ok(())
}

/// Makes the present columns of `tables` the current schema versions of their topics, as far as those exist. A refusal is
/// not reported, because the source meets it too and stops the table.
pub async fn register_tables(
    shard: &ShardHandle,
    source: &DatabaseSource,
    tables: &[UpstreamTable],
) -> Result<(), CaptureError> {
    let client = ShardClient::from(shard.clone());
    let registration = |table: &UpstreamTable| {
        let topic = shard.catalog().topic(&table.topic)?.id;
        let columns = table.numbered_columns();
        let is_new = client.schema_history(topic).registered(&columns, true).is_none();
        is_new.then(|| RegisterColumns { source: source.name.clone(), topic, columns, is_current: true })
    };

    let commands = Vec::from_iter(tables.iter().filter_map(registration));
    for together in commands.chunks(TOPICS_PER_ENTRY_MAX) {
        shard.propose_all(together.to_vec()).await?;
    }
    Ok(())
}

fn creation(source: &DatabaseSource, name: TopicName, has_key: bool) -> CreateTopic {
    let partitions = if name.as_str() == source.description_topic() { 1 } else { source.partitions as i32 };
    let configs = Vec::from_iter(topic_config::of_table(has_key));
    CreateTopic { id: TopicId(Uuid::new_v4()), name, partitions, configs }
}
