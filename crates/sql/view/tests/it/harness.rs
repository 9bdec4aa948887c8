//! The setup that the tests of views share: a shard with its views, in a directory that survives restarts. `Node`
//! creates topics, tables and views, appends records, and kills or restarts the views.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{
    AppendBatch, AppendToTransaction, Applied, Command, CreateDefinition, CreateTopic, DefinitionKind, DropDefinition,
    EndTransaction, InitProducer, Outcome, TransactionalProducer,
};
use daybook_handle::ShardHandle;
use daybook_query::CreateView;
use daybook_record::{BatchBuilder, Compression};
use daybook_sql_catalog::CatalogItem;
use daybook_table::TableDefinition;
use daybook_test_shard::TestShard;
use daybook_types::{
    Lsn, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId, TopicName, TransactionalId,
};
use daybook_view::{TableHandle, ViewHandle, ViewOptions, ViewState, Views};
use tempfile::TempDir;

use crate::batch::{batch, texts};

/// An upper bound on waits in tests, not a performance requirement.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Key and value of a record.
pub type Pair<'a> = (&'a str, Option<&'a str>);

pub struct Node {
    pub log: TestShard,
    pub shard: ShardHandle,
    pub views: Views,
    pub options: ViewOptions,
}

/// A producer with a transactional id.
pub struct Transactional {
    producer: TransactionalProducer,
    /// The next sequence number, by partition.
    sequences: BTreeMap<PartitionId, i32>,
}

/// Options that disable automatic checkpoints and skipping.
pub fn options() -> ViewOptions {
    ViewOptions {
        checkpoint_interval: Duration::from_secs(3600),
        steps_behind_max: 1_000_000,
        ..ViewOptions::default()
    }
}

impl Node {
    pub async fn start(options: ViewOptions) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), options).await
    }

    /// The stored rows of a table, after it has caught up.
    pub async fn stored(&self, table: &str) -> TableHandle {
        let table = self.views.table(self.views.definitions().get(table).unwrap()).unwrap();
        table.reach(self.shard.applied()).await.unwrap();
        table
    }

    async fn start_in(dir: TempDir, options: ViewOptions) -> Self {
        let log = TestShard::start_in(dir).await;
        let views = Self::start_views(&log, &options).await;
        Self { shard: log.handle(), log, views, options }
    }

    async fn start_views(log: &TestShard, options: &ViewOptions) -> Views {
        Views::start(log.handle().into(), log.dir().join("views"), options.clone()).await.unwrap()
    }

    /// Restarts the node as after a kill, without final view checkpoints.
    pub async fn kill(self) -> Self {
        self.views.abandon().await;
        drop(self.shard);
        Self::start_in(self.log.stop().await, self.options).await
    }

    /// Stops the views cleanly, runs `meanwhile`, and restarts them with `options`.
    pub async fn without_views(mut self, options: ViewOptions, meanwhile: impl AsyncFnOnce(&Self)) -> Self {
        self.views.clone().close().await;
        meanwhile(&self).await;
        self.views = Self::start_views(&self.log, &options).await;
        self.options = options;
        self
    }

    /// Restarts the views as after a kill, with the same options.
    pub async fn kill_views(mut self, meanwhile: impl AsyncFnOnce(&Self)) -> Self {
        self.views.clone().abandon().await;
        meanwhile(&self).await;
        self.views = Self::start_views(&self.log, &self.options).await;
        self
    }

    pub fn views_dir(&self) -> PathBuf {
        self.log.dir().join("views")
    }

    pub fn state_dir(&self, view: &str) -> PathBuf {
        self.views_dir().join(format!("{view}-{}", self.shard.definitions().get(view).unwrap().created))
    }

    pub async fn propose(&self, command: Command) -> Applied {
        let applied = self.shard.submit_all(vec![command]).await.unwrap().await.unwrap();
        self.shard.wait_applied(applied.lsn).await;
        applied
    }

    pub async fn topic(&self, name: &str, partitions: i32) -> TopicId {
        self.topic_with(name, partitions, vec![]).await
    }

    pub async fn event_topic(&self, name: &str) -> TopicId {
        self.topic_with(name, 1, vec![("daybook.streams".to_owned(), "true".to_owned())]).await
    }

    async fn topic_with(&self, name: &str, partitions: i32, configs: Vec<(String, String)>) -> TopicId {
        let id = TopicId(uuid::Uuid::new_v4());
        let create = CreateTopic { id, name: TopicName::new(name).unwrap(), partitions, configs };
        let applied = self.propose(Command::CreateTopic(create)).await;
        assert!(matches!(applied.answer[0], Outcome::CreateTopic(Ok(()))));
        id
    }

    /// Appends records to a partition as one batch.
    pub async fn append(&self, topic: TopicId, partition: i32, pairs: &[Pair<'_>]) -> Lsn {
        let batch = build(pairs, |batch| batch);
        let applied = self.propose(Command::AppendBatch(AppendBatch { partition: id(topic, partition), batch })).await;
        assert!(matches!(applied.answer[0], Outcome::AppendBatch(Ok(_))));
        applied.lsn
    }

    pub async fn transactional(&self, name: &str) -> Transactional {
        let transactional_id = TransactionalId::new(name);
        let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 600_000, expected: None };
        let applied = self.propose(Command::InitProducer(init)).await;
        let Outcome::InitProducer(Ok(allocated)) = &applied.answer[0] else { panic!("{applied:?}") };
        let producer = TransactionalProducer { transactional_id, id: allocated.id, epoch: allocated.epoch };
        Transactional { producer, sequences: BTreeMap::new() }
    }

    pub async fn append_in(
        &self,
        transactional: &mut Transactional,
        topic: TopicId,
        partition: i32,
        pairs: &[Pair<'_>],
    ) -> Lsn {
        let id_: ProducerId = transactional.producer.id;
        let epoch: ProducerEpoch = transactional.producer.epoch;
        let next = transactional.sequences.entry(id(topic, partition)).or_default();
        let sequence = *next;
        *next += pairs.len() as i32;
        let batch = build(pairs, |batch| batch.producer(id_, epoch, sequence).transactional(true));
        let append = AppendToTransaction {
            transactional_id: transactional.producer.transactional_id.clone(),
            partition: id(topic, partition),
            joins: true,
            batch,
        };
        let applied = self.propose(Command::AppendToTransaction(append)).await;
        assert!(matches!(applied.answer[0], Outcome::AppendToTransaction(Ok(_))), "{applied:?}");
        applied.lsn
    }

    pub async fn end(&self, transactional: &Transactional, commits: bool) -> Lsn {
        let end = EndTransaction { producer: transactional.producer.clone(), commits, bumps_epoch: false, seen: None };
        let applied = self.propose(Command::EndTransaction(end)).await;
        assert!(matches!(applied.answer[0], Outcome::EndTransaction(Ok(_))), "{applied:?}");
        applied.lsn
    }

    pub async fn table(&self, text: &str) -> Lsn {
        let name = TableDefinition::parse(text).unwrap().name;
        self.define(DefinitionKind::Table, name, text, vec![]).await
    }

    /// Creates a view and waits until it is readable.
    pub async fn view(&self, text: &str) -> ViewHandle {
        self.create_view(text, true).await
    }

    /// Creates a view that reads the topics of its tables, like a replacement whose transaction has changed them.
    pub async fn view_of_topics(&self, text: &str) {
        let create = CreateView::parse(text).unwrap();
        let checked = self.views.checker().check(&create).unwrap();
        let kind = DefinitionKind::MaterializedView;
        let definition = daybook_handle::Definition::new(kind, create.name.clone(), checked.text(text), Lsn(0));
        let mut binding = CatalogItem::new(definition).binding().unwrap().clone();
        binding.read_topics_of_tables();

        let lsn = self.define(kind, create.name.clone(), &binding.text(text), checked.uses).await;
        self.views.view(&create.name).unwrap().wait(lsn, TEST_TIMEOUT).await.unwrap();
    }

    /// Creates a view without waiting for its backfill.
    pub async fn new_view(&self, text: &str) -> ViewHandle {
        self.create_view(text, false).await
    }

    async fn create_view(&self, text: &str, wait: bool) -> ViewHandle {
        let create = CreateView::parse(text).unwrap();
        let checked = self.views.checker().check(&create).unwrap();
        let kind = DefinitionKind::MaterializedView;
        let lsn = self.define(kind, create.name.clone(), &checked.text(text), checked.uses).await;
        let view = self.views.view(&create.name).unwrap();
        if wait {
            view.wait(lsn, TEST_TIMEOUT).await.unwrap();
        }
        view
    }

    async fn define(&self, kind: DefinitionKind, name: String, text: &str, uses: Vec<String>) -> Lsn {
        let create = CreateDefinition { kind, name, text: text.to_owned(), uses };
        let applied = self.propose(Command::CreateDefinition(create)).await;
        assert!(matches!(applied.answer[0], Outcome::CreateDefinition(Ok(()))), "{applied:?}");
        applied.lsn
    }

    pub async fn drop_view(&self, name: &str) {
        let drop = DropDefinition { kind: DefinitionKind::MaterializedView, name: name.to_owned(), cascade: false };
        let applied = self.propose(Command::DropDefinition(drop)).await;
        assert!(matches!(applied.answer[0], Outcome::DropDefinition(Ok(_))), "{applied:?}");
    }

    /// The view's current rows, after it has caught up.
    pub async fn rows(&self, view: &str) -> Vec<String> {
        let view = self.views.view(view).unwrap();
        let lsn = self.shard.applied();
        view.wait(lsn, TEST_TIMEOUT).await.unwrap();
        texts(&view.snapshot_and_subscribe().unwrap().0.collect::<Result<Vec<_>, _>>().unwrap())
    }

    /// The expected rows at `lsn`.
    pub async fn batch(&self, view: &str, lsn: Lsn) -> Vec<String> {
        let select = format!("SELECT * FROM {view}");
        batch(&self.shard, &select, self.shard.cut_at(lsn).unwrap()).await
    }

    /// Asserts that the view equals the batch result at every LSN since `from`. Returns the number of LSNs at which it
    /// changed.
    pub async fn assert_equal(&self, view: &str, from: Lsn) -> usize {
        let handle = self.views.view(view).unwrap();
        let now = self.shard.applied();
        handle.wait(now, TEST_TIMEOUT).await.unwrap();
        let mut last = None;
        let mut changes = 0;
        for lsn in from.0..=now.0 {
            let expected = self.batch(view, Lsn(lsn)).await;
            assert_eq!(texts(&handle.snapshot(Lsn(lsn)).unwrap()), expected, "{view} at LSN {lsn}");
            changes += usize::from(last.as_ref() != Some(&expected));
            last = Some(expected);
        }
        changes
    }

    /// Waits until the view stalls and returns the reason.
    pub async fn stalled(&self, view: &str) -> String {
        let view = self.views.view(view).unwrap();
        let mut seen = view.lsn();
        let stalled = async {
            loop {
                if let ViewState::Stalled { reason } = view.status().state {
                    return reason;
                }
                seen.changed().await.unwrap();
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, stalled).await.unwrap()
    }

    pub fn topic_id(&self, name: &str) -> TopicId {
        self.shard.catalog().topic(name).unwrap().id
    }
}

fn build(pairs: &[Pair<'_>], with: impl FnOnce(BatchBuilder) -> BatchBuilder) -> Bytes {
    let mut batch = with(BatchBuilder::new(Compression::None));
    for (key, value) in pairs {
        batch.push(TimestampMs(1), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    batch.build().unwrap()
}

/// Leaves the directory of a view as if its first build had been interrupted. That build may miss removed records.
pub fn reset_to_first_build(dir: &Path) {
    std::fs::remove_dir_all(dir).unwrap();
    std::fs::create_dir(dir).unwrap();
    std::fs::write(dir.join("first-build"), "").unwrap();
}

pub fn id(topic: TopicId, partition: i32) -> PartitionId {
    PartitionId { topic, index: PartitionIndex(partition) }
}

pub const ORDERS: &str = "CREATE TABLE orders (id BIGINT FROM KEY, customer TEXT, amount BIGINT) \
    FROM TOPIC orders FORMAT JSON ENVELOPE UPSERT";
pub const CLICKS: &str = "CREATE TABLE clicks (customer TEXT, page TEXT) FROM TOPIC clicks FORMAT JSON ENVELOPE APPEND";

pub const SPEND: &str = "CREATE MATERIALIZED VIEW spend AS \
    SELECT customer, count(*) AS n, sum(amount) AS total FROM orders GROUP BY customer";

/// An order's value.
pub fn order(customer: &str, amount: i64) -> String {
    format!(r#"{{"customer": "{customer}", "amount": {amount}}}"#)
}
