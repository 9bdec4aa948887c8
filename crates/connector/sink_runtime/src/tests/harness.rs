//! The fixture for the tests of sinks: a real shard with views, sinks and a SQL session. It has the table `t`, which
//! has a key, and the table `e`, which is append-only.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::util::display::array_value_to_string;
use daybook_auth::{Access, AccessOptions};
use daybook_connector_statements::sink::{ConnectionKind, ConnectorPolicy, SinkControl};
use daybook_session::{Answer, Session, Sql, SqlOptions, SqlParts};
use daybook_test_shard::TestShard;
use daybook_text::SqlError;
use daybook_types::{PartitionId, PartitionIndex};
use daybook_view::{ViewOptions, Views};
use futures::TryStreamExt;
use parking_lot::Mutex;

use super::memory_target::{KINDS, Store, store};
use crate::Sinks;

/// An upper bound on waits, not a performance requirement.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub sinks: Sinks,
    pub store: Arc<Mutex<Store>>,
    session: Session,
    pub views: Views,
    options: ViewOptions,
    pub log: TestShard,
}

impl Node {
    pub async fn start() -> Self {
        Self::with_options(ViewOptions::default()).await
    }

    pub async fn with_options(options: ViewOptions) -> Self {
        let log = TestShard::start().await;

        let mut node = Self::over(log, ViewOptions { steps_behind_max: usize::MAX / 2, ..options }).await;
        node.sql("CREATE TABLE t (id int PRIMARY KEY, v text)").await;
        node.sql("CREATE TABLE e (id int, v text)").await;
        node
    }

    async fn over(log: TestShard, options: ViewOptions) -> Self {
        let options = ViewOptions { checkpoint_interval: Duration::from_secs(3600), ..options };
        let views = Views::start(log.handle().into(), log.dir().join("views"), options.clone()).await.unwrap();
        let sinks = Sinks::start(
            log.handle().into(),
            views.clone(),
            None,
            ConnectorPolicy::default(),
            log.dir().join("sinks"),
            Some(KINDS),
        )
        .unwrap();

        let sql = Sql::new(SqlParts {
            shard: log.handle().into(),
            access: Access::new(log.handle(), AccessOptions::default()),
            views: views.clone(),
            sources: None,
            sinks: Some(Arc::new(sinks.clone())),
            options: SqlOptions {
                wait_max: TEST_TIMEOUT,
                query_threads: 1,
                connection_kinds: vec![ConnectionKind {
                    names: KINDS[0].names,
                    options: KINDS[0].connection_options(),
                }],
                sink_position_option: |_| KINDS[0].position_option,
                sink_tuning_options: |_| KINDS[0].tuning_options,
                ..SqlOptions::default()
            },
        });
        let session = sql.session(sql.access().internal(), "tester", "daybook", "tests");
        Self { sinks, store: store(&log.dir().to_string_lossy()), session, views, options, log }
    }

    /// As if the SQL process had ended. A view without readers that is more than `steps_behind_max` behind then merges its steps.
    pub async fn crash(self, steps_behind_max: usize) -> Self {
        self.sinks.close().await;
        self.views.abandon().await;
        drop((self.session, self.sinks));
        Self::over(self.log, ViewOptions { steps_behind_max, ..self.options }).await
    }

    /// Stops the views and the sinks cleanly, runs `meanwhile`, and starts them with `options`.
    pub async fn restart(self, options: ViewOptions, meanwhile: impl AsyncFnOnce(&Self)) -> Self {
        self.sinks.close().await;
        self.views.clone().close().await;
        meanwhile(&self).await;
        drop((self.session, self.sinks, self.views));
        Self::over(self.log, options).await
    }

    /// Waits until all tables and views, including that of the sink, have applied the whole log.
    pub async fn wait_for_views(&self) {
        for view in self.views.with_tables() {
            view.wait(self.log.handle().applied(), TEST_TIMEOUT).await.unwrap();
        }
    }

    pub async fn checkpoint_views(&self) {
        for view in self.views.with_tables() {
            view.checkpoint_and_wait().await;
        }
    }

    /// Creates the sink `s` into the store.
    pub async fn create_sink(&mut self, input: &str, options: &str) {
        self.sql(&format!("CREATE SINK s FROM {input} INTO MEMORY (store = '{}'{options})", self.log.dir().display()))
            .await;
    }

    pub async fn sql(&mut self, text: &str) -> Vec<String> {
        self.try_sql(text).await.unwrap_or_else(|error| panic!("{text}: {error:?}; {:?}", self.sinks.statuses()))
    }

    /// The rows, with `|` between their values.
    pub async fn try_sql(&mut self, text: &str) -> Result<Vec<String>, SqlError> {
        let statement = self.session.parse(text)?.remove(0);
        let Answer::Rows { rows, .. } = self.session.execute(&statement, Vec::new()).await? else {
            return Ok(Vec::new());
        };
        let batches: Vec<_> = rows.try_collect().await.map_err(|error| SqlError::internal(error.to_string()))?;

        let mut lines = Vec::new();
        for batch in batches {
            let line =
                |row| Vec::from_iter(batch.columns().iter().map(|column| array_value_to_string(column, row).unwrap()));
            lines.extend((0..batch.num_rows()).map(|row| line(row).join("|")));
        }
        Ok(lines)
    }

    /// What the store has once the sink has caught up, like the result of [`Self::sql`]. Upserts are sorted.
    pub async fn delivered(&mut self) -> Vec<String> {
        self.sql("WAIT FOR SINK s").await;
        let line = |json: &String| {
            let fields = json.trim_matches(['{', '}']).split(',');
            Vec::from_iter(fields.map(|field| field.split_once(':').unwrap().1.trim_matches('"'))).join("|")
        };

        let store = self.store.lock();
        let mut lines = Vec::from_iter(store.rows.values().map(line));
        lines.sort();
        lines.into_iter().chain(store.appended.iter().map(line)).collect()
    }

    pub async fn assert_equals(&mut self, relation: &str) {
        let mut expected = self.sql(&format!("SELECT * FROM {relation}")).await;
        expected.sort();
        assert_eq!(self.delivered().await, expected);
    }

    pub fn parked_reasons(&self) -> Vec<String> {
        self.sinks.parked("s").unwrap().into_iter().map(|row| row.reason).collect()
    }

    pub fn partition(&self, topic: &str) -> PartitionId {
        PartitionId { topic: self.log.handle().catalog().topic(topic).unwrap().id, index: PartitionIndex(0) }
    }
}

pub async fn until(is_met: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_met() {
        assert!(started.elapsed() < TEST_TIMEOUT);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
