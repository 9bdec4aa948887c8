//! An engine over a shard in a temporary directory, and a session that runs SQL text.

use std::time::Duration;

use bytes::Bytes;
use datafusion::arrow::array::AsArray;
use datafusion::arrow::array::{Array, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::util::display::array_value_to_string;
use datafusion::scalar::ScalarValue;
use daybook_auth::{Access, AccessOptions};
use daybook_command::{AppendBatch, Command, CreateTopic, Outcome};
use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceInput, SourceKind};
use daybook_handle::{ShardClient, ShardHandle};
use daybook_record::{BatchBuilder, Compression, Record};
use daybook_session::{Answer, Session, Sql, SqlError, SqlOptions, SqlParts, to_sql_error};
use daybook_table::column_cache::{CacheOptions, ColumnCache};
use daybook_test_shard::TestShard;
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId, TopicName};
use daybook_view::{ViewOptions, Views};
use futures::TryStreamExt;

pub const ORDERS: &str = "CREATE TABLE orders (id BIGINT, customer TEXT, amount DECIMAL(18,2), PRIMARY KEY (id)) \
                          FROM TOPIC orders FORMAT JSON ENVELOPE UPSERT";
pub const SPEND: &str = "CREATE MATERIALIZED VIEW spend AS \
                         SELECT customer, count(*) AS n, sum(amount) AS total FROM orders GROUP BY customer";

pub struct Node {
    _log: TestShard,
    pub shard: ShardHandle,
    pub sql: Sql,
    pub column_cache: ColumnCache,
}

/// Lets statements about sources be parsed. No source runs in these tests.
const POSTGRES: SourceKind = SourceKind {
    names: &["postgres"],
    address: ("connection", "host=db"),
    options: &[DATABASE_OPTIONS],
    input: SourceInput::Tables,
    upstream_objects: None,
};

/// A session and its last result.
pub struct Client {
    pub session: Session,
}

impl Node {
    pub async fn start() -> Self {
        Self::with_options(Self::options()).await
    }

    pub fn options() -> SqlOptions {
        SqlOptions {
            wait_max: Duration::from_secs(60),
            query_threads: 1,
            source_kinds: vec![POSTGRES],
            connection_kinds: vec![POSTGRES.connection_kind()],
            ..SqlOptions::default()
        }
    }

    pub async fn with_options(options: SqlOptions) -> Self {
        Self::with_connection(options, |shard| shard).await
    }

    /// `connect` returns the client that sessions use.
    pub async fn with_connection(options: SqlOptions, connect: impl FnOnce(ShardClient) -> ShardClient) -> Self {
        let off = CacheOptions { disk_bytes_max: 0, ..CacheOptions::default() };
        Self::with_parts((options, off), connect).await
    }

    /// The other nodes have no column cache.
    pub async fn with_cache(cache: CacheOptions) -> Self {
        Self::with_parts((Self::options(), cache), |shard| shard).await
    }

    pub async fn with_parts(
        (mut options, cache): (SqlOptions, CacheOptions),
        connect: impl FnOnce(ShardClient) -> ShardClient,
    ) -> Self {
        let log = TestShard::start().await;
        options.files.policy.keys.own_file = Some(log.dir().join("secrets.key"));
        options.files.policy.keys.create_first().unwrap();

        let column_cache = ColumnCache::open(log.dir().join("column-cache"), cache).unwrap();
        let views =
            ViewOptions { steps_behind_max: 1_000_000, column_cache: column_cache.clone(), ..ViewOptions::default() };
        let views = Views::start(log.handle().into(), log.dir().join("views"), views).await.unwrap();
        let access = Access::new(log.handle(), AccessOptions { audit: true, ..AccessOptions::default() });
        let sql = Sql::new(SqlParts {
            shard: connect(log.handle().into()),
            access,
            views,
            sources: None,
            sinks: None,
            options,
        });
        Self { shard: log.handle(), sql, column_cache, _log: log }
    }

    /// One with the topic `orders`, the table over it and the view `spend`, and three orders.
    pub async fn with_orders() -> (Self, TopicId, Client) {
        Self::with_table(ORDERS).await
    }

    /// The table has no keys, so it loses the rows whose records are removed.
    pub async fn with_appended_orders() -> (Self, TopicId, Client) {
        Self::with_table(&ORDERS.replace(", PRIMARY KEY (id)", "").replace("UPSERT", "APPEND")).await
    }

    async fn with_table(orders: &str) -> (Self, TopicId, Client) {
        let node = Self::start().await;
        let topic = node.topic("orders").await;
        let mut client = node.client();
        client.done(orders).await;
        client.done(SPEND).await;
        for (id, customer, amount) in [(1, "ann", "10.50"), (2, "bob", "3.00"), (3, "ann", "0.25")] {
            node.order(topic, id, customer, amount).await;
        }
        (node, topic, client)
    }

    pub fn client(&self) -> Client {
        Client { session: self.sql.session(self.sql.access().internal(), "tester", "daybook", "tests") }
    }

    pub async fn propose(&self, command: Command) -> (Lsn, Outcome) {
        let applied = self.shard.submit_all(vec![command]).await.unwrap().await.unwrap();
        self.shard.wait_applied(applied.lsn).await;
        (applied.lsn, applied.answer.into_iter().next().unwrap())
    }

    pub async fn topic(&self, name: &str) -> TopicId {
        self.topic_with(name, 1, vec![]).await
    }

    pub async fn topic_with(&self, name: &str, partitions: i32, configs: Vec<(String, String)>) -> TopicId {
        let id = TopicId(uuid::Uuid::new_v4());
        let create = CreateTopic { id, name: TopicName::new(name).unwrap(), partitions, configs };
        let (_, outcome) = self.propose(Command::CreateTopic(create)).await;
        assert!(matches!(outcome, Outcome::CreateTopic(Ok(()))));
        id
    }

    pub async fn append(&self, topic: TopicId, key: &str, value: Option<&str>) -> Lsn {
        self.append_to(topic, 0, 1_700_000_000_000, key, value).await
    }

    pub async fn append_to(&self, topic: TopicId, index: i32, time_ms: i64, key: &str, value: Option<&str>) -> Lsn {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push_record(&Record {
            offset: Offset(0),
            timestamp: TimestampMs(time_ms),
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
            headers: vec![],
        });
        let partition = PartitionId { topic, index: PartitionIndex(index) };
        let append = AppendBatch { partition, batch: batch.build().unwrap() };
        let (lsn, outcome) = self.propose(Command::AppendBatch(append)).await;
        assert!(matches!(outcome, Outcome::AppendBatch(Ok(_))));
        lsn
    }

    pub async fn order(&self, topic: TopicId, id: i64, customer: &str, amount: &str) -> Lsn {
        let value = format!(r#"{{"id": {id}, "customer": "{customer}", "amount": {amount}}}"#);
        self.append(topic, &id.to_string(), Some(&value)).await
    }
}

impl Client {
    /// The answer to the text's last statement.
    pub async fn answer(&mut self, text: &str, parameters: &[ScalarValue]) -> Result<Answer, SqlError> {
        let mut last = None;
        for statement in self.session.parse(text)? {
            last = Some(self.session.execute(&statement, parameters.to_vec()).await?);
        }
        Ok(last.unwrap())
    }

    pub async fn rows_of(&mut self, text: &str, parameters: &[ScalarValue]) -> Result<Vec<String>, SqlError> {
        match self.answer(text, parameters).await? {
            Answer::Rows { rows, .. } | Answer::CopyOut { rows, .. } => {
                Ok(lines(&rows.try_collect::<Vec<_>>().await.map_err(to_sql_error)?))
            }
            other => panic!("{text}: {other:?}"),
        }
    }

    pub async fn rows(&mut self, text: &str) -> Vec<String> {
        self.rows_of(text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error:?}"))
    }

    /// Removes the queued notices and returns their messages.
    pub fn notices(&self) -> Vec<String> {
        std::iter::from_fn(|| self.session.notices().pop()).map(|notice| notice.message).collect()
    }

    /// The rows, sorted as text.
    pub async fn sorted(&mut self, text: &str) -> Vec<String> {
        let mut rows = self.rows(text).await;
        rows.sort();
        rows
    }

    pub async fn done(&mut self, text: &str) -> String {
        match self.answer(text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error:?}")) {
            Answer::Done { tag, .. } => tag,
            other => panic!("{text}: {other:?}"),
        }
    }

    pub async fn error(&mut self, text: &str) -> SqlError {
        match self.rows_or_done(text).await {
            Err(error) => error,
            Ok(answer) => panic!("{text}: {answer:?}"),
        }
    }

    pub async fn rows_or_done(&mut self, text: &str) -> Result<Vec<String>, SqlError> {
        match self.answer(text, &[]).await? {
            Answer::Rows { rows, .. } => Ok(lines(&rows.try_collect::<Vec<_>>().await.map_err(to_sql_error)?)),
            other => Ok(vec![format!("{other:?}")]),
        }
    }

    pub async fn schema(&mut self, text: &str) -> SchemaRef {
        match self.answer(text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error:?}")) {
            Answer::Rows { schema, .. } => schema,
            other => panic!("{text}: {other:?}"),
        }
    }
}

/// Rows as texts, columns by `|`.
pub fn lines(batches: &[RecordBatch]) -> Vec<String> {
    let cell = |batch: &RecordBatch, column: usize, row| {
        let column = batch.column(column);
        if column.is_null(row) {
            "NULL".to_owned()
        } else if let Some(numbers) = column.as_binary_opt::<i64>() {
            daybook_value::Numeric::decode(numbers.value(row)).unwrap().to_string()
        } else {
            array_value_to_string(column, row).unwrap()
        }
    };
    let line = |batch: &RecordBatch, row| {
        (0..batch.num_columns()).map(|column| cell(batch, column, row)).collect::<Vec<_>>().join("|")
    };
    batches.iter().flat_map(|batch| (0..batch.num_rows()).map(|row| line(batch, row)).collect::<Vec<_>>()).collect()
}
