//! The tools that AI agents can call over the Model Context Protocol, such as `query` and `read_stream`.
//!
//! Each tool is the struct of its arguments, and converts them into requests to the node's own HTTP routes. The doc
//! comments of these structs and their fields are sent to the model as the description of the tool. So changing them
//! changes what agents do.

use std::sync::Arc;

use axum::http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rmcp::model::ToolAnnotations;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use utoipa::ToSchema;

const ROWS_DEFAULT: usize = 100;

/// A tool as the endpoint lists and calls it.
pub(super) struct DeclaredTool {
    pub listing: rmcp::model::Tool,
    pub writes: bool,
    /// Parses the arguments, and returns the requests for at most this many rows.
    pub plan: fn(Value, usize) -> serde_json::Result<Calls>,
}

/// A request to another route of this node.
pub(super) struct RouteCall {
    pub method: Method,
    pub uri: String,
    pub body: String,
}

/// The requests of a tool, each with the name of its part of the result.
type Calls = Vec<(&'static str, RouteCall)>;

trait Tool: DeserializeOwned + ToSchema {
    const WRITES: bool = false;

    fn calls(self, rows_max: usize) -> Calls;
}

pub(super) fn all() -> Vec<DeclaredTool> {
    vec![
        declare::<ListTables>("list_tables"),
        declare::<DescribeTable>("describe_table"),
        declare::<Query>("query"),
        declare::<ListTopics>("list_topics"),
        declare::<DescribeTopic>("describe_topic"),
        declare::<ReadTopic>("read_topic"),
        declare::<ListStreams>("list_streams"),
        declare::<DescribeStream>("describe_stream"),
        declare::<ReadStream>("read_stream"),
        declare::<ShowDistances>("show_distances"),
        declare::<ShowStatus>("show_status"),
        declare::<Execute>("execute"),
        declare::<AppendEvent>("append_event"),
    ]
}

fn declare<T: Tool>(name: &'static str) -> DeclaredTool {
    let Value::Object(mut schema) = json!(T::schema()) else { unreachable!("the schema of a struct is an object") };
    let Some(Value::String(description)) = schema.remove("description") else {
        unreachable!("{name} has no doc comment")
    };
    // Some clients require this field even for a tool without arguments.
    schema.entry("properties").or_insert_with(|| json!({}));

    let listing = rmcp::model::Tool::new(name, description.replace('\n', " "), Arc::new(schema));
    DeclaredTool {
        listing: listing.with_annotations(ToolAnnotations::new().read_only(!T::WRITES)),
        writes: T::WRITES,
        plan: |arguments, rows_max| Ok(serde_json::from_value::<T>(arguments)?.calls(rows_max)),
    }
}

/// Lists the tables, views and materialized views with their comments.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ListTables {
    /// Only those whose name or comment contains this text.
    search: Option<String>,
}

impl Tool for ListTables {
    fn calls(self, rows_max: usize) -> Calls {
        let query = format!(
            "SELECT name, kind, comment FROM daybook.definitions WHERE kind IN ('table', 'view', 'materialized view') \
             AND strpos(lower(concat(name, ' ', comment)), lower({})) > 0 ORDER BY name",
            literal(&self.search.unwrap_or_default())
        );
        vec![("tables", select(&query, rows_max))]
    }
}

/// Shows the columns of a table or view with their types and comments, its own comment and CREATE statement, and its indexes.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DescribeTable {
    /// The name as list_tables shows it, without quotes.
    name: String,
}

impl Tool for DescribeTable {
    fn calls(self, rows_max: usize) -> Calls {
        let name = literal(self.name.strip_prefix("public.").unwrap_or(&self.name));
        let identifier = literal(&format!("\"{}\"", self.name.replace('"', "\"\"")));
        let columns = format!(
            "SELECT attname AS name, format_type(atttypid, atttypmod) AS type, NOT attnotnull AS nullable, \
             col_description(attrelid, attnum) AS comment FROM pg_catalog.pg_attribute \
             WHERE attrelid = {identifier}::regclass AND attnum > 0 ORDER BY attnum"
        );
        let definition = format!("SELECT kind, comment, definition FROM daybook.definitions WHERE name = {name}");
        let indexes = format!("SELECT name, columns, is_unique, comment FROM daybook.indexes WHERE view = {name}");
        vec![
            ("columns", select(&columns, rows_max)),
            ("definition", select(&definition, rows_max)),
            ("indexes", select(&indexes, rows_max)),
        ]
    }
}

/// Runs one SELECT, SHOW, DESCRIBE or EXPLAIN in PostgreSQL's dialect. It cannot change anything. Values are returned as
/// text. If `truncated` is true, there are more rows, so compute totals in SQL. `events('order')` is a table of the events
/// in the streams order-1, order-2 and so on, with the columns stream, version, type, data (jsonb) and time.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Query {
    sql: String,
    /// The maximum number of rows: 100 by default.
    limit: Option<usize>,
}

impl Tool for Query {
    fn calls(self, rows_max: usize) -> Calls {
        vec![("result", select(&self.sql, limited(self.limit, rows_max)))]
    }
}

/// Lists the Kafka topics with their sizes. A topic for which `streams` is true holds event streams.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ListTopics {
    /// Only those whose name contains this text.
    search: Option<String>,
}

impl Tool for ListTopics {
    fn calls(self, rows_max: usize) -> Calls {
        let query = format!(
            "SELECT name, partitions, streams, records, bytes FROM daybook.topics \
             WHERE strpos(lower(name), lower({})) > 0 ORDER BY name",
            literal(&self.search.unwrap_or_default())
        );
        vec![("topics", select(&query, rows_max))]
    }
}

/// Shows a topic, the tables over it with their comments, and its partitions.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DescribeTopic {
    name: String,
}

impl Tool for DescribeTopic {
    fn calls(self, rows_max: usize) -> Calls {
        let path = format!("/topics/{}", encoded(&self.name));
        let tables = format!(
            "SELECT t.name, d.comment FROM daybook.tables t JOIN daybook.definitions d ON d.name = t.name \
             WHERE t.topic = {} ORDER BY t.name",
            literal(&self.name)
        );
        vec![
            ("topic", get(&path)),
            ("tables", select(&tables, rows_max)),
            ("partitions", get(&format!("{path}/partitions?limit={}", limited(None, rows_max)))),
        ]
    }
}

/// Reads the newest records of a topic. If a table is defined over the topic, prefer query.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReadTopic {
    name: String,
    /// The maximum number of records: 100 by default.
    limit: Option<usize>,
}

impl Tool for ReadTopic {
    fn calls(self, rows_max: usize) -> Calls {
        let limit = limited(self.limit, rows_max);
        vec![("records", get(&format!("/topics/{}/records?limit={limit}", encoded(&self.name))))]
    }
}

/// Lists event streams. For other conditions, query the table daybook.streams.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ListStreams {
    /// Only the streams of this category, which is the part of a stream's name before the first hyphen.
    category: Option<String>,
    /// The maximum number of streams: 100 by default.
    limit: Option<usize>,
}

impl Tool for ListStreams {
    fn calls(self, rows_max: usize) -> Calls {
        let condition = self.category.map_or("true".to_owned(), |name| format!("category = {}", literal(&name)));
        let limit = limited(self.limit, rows_max);
        // One more row shows whether the list is complete.
        let query = format!("SELECT * FROM daybook.streams WHERE {condition} LIMIT {}", limit + 1);
        vec![("streams", select(&query, limit))]
    }
}

/// Shows the versions of an event stream, whether it is deleted, and its settings.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DescribeStream {
    name: String,
}

impl Tool for DescribeStream {
    fn calls(self, _: usize) -> Calls {
        vec![("stream", get(&format!("/streams/{}/info", encoded(&self.name))))]
    }
}

/// Reads the events of one stream in order. Unless `at_end` is true, there can be more after the last one returned.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReadStream {
    name: String,
    /// The version of the first event to return. Versions begin at 0.
    from: Option<u64>,
    /// Returns the newest events first.
    #[serde(default)]
    backwards: bool,
    /// The maximum number of events: 100 by default.
    limit: Option<usize>,
}

impl Tool for ReadStream {
    fn calls(self, rows_max: usize) -> Calls {
        let direction = if self.backwards { "backwards" } else { "forwards" };
        let from = self.from.map(|version| format!("&from={version}")).unwrap_or_default();
        let limit = limited(self.limit, rows_max);
        vec![("events", get(&format!("/streams/{}?direction={direction}&limit={limit}{from}", encoded(&self.name))))]
    }
}

/// Shows how far each consumer group, view, sink and subscription is behind, worst first, and whether it will lose records
/// to retention. Also lists what is stuck.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ShowDistances {
    /// Only the readers of this topic.
    topic: Option<String>,
}

impl Tool for ShowDistances {
    fn calls(self, rows_max: usize) -> Calls {
        let topic = self.topic.map(|name| format!("&topic={}", encoded(&name))).unwrap_or_default();
        let limit = limited(None, rows_max);
        vec![
            ("stuck", get(&format!("/distances/stuck?limit={limit}"))),
            ("readers", get(&format!("/distances/readers?limit={limit}{topic}"))),
        ]
    }
}

/// Shows your user, the members of the cluster, and the state of each source, table, materialized view and sink.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ShowStatus {}

impl Tool for ShowStatus {
    fn calls(self, rows_max: usize) -> Calls {
        let states = [("source", "reason"), ("table", "reason"), ("view", "reason"), ("sink", "last_error")].map(
            |(kind, reason)| format!("SELECT '{kind}' AS kind, name, state, {reason} AS reason FROM daybook.{kind}s"),
        );
        let states = format!("{} ORDER BY reason NULLS LAST, kind, name", states.join(" UNION ALL "));
        vec![("session", get("/session")), ("cluster", get("/cluster")), ("states", select(&states, rows_max))]
    }
}

/// Runs SQL statements that change rows or definitions, as one transaction, and returns the result of the last.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Execute {
    sql: String,
}

impl Tool for Execute {
    const WRITES: bool = true;

    fn calls(self, rows_max: usize) -> Calls {
        vec![("result", post("/sql", &json!({ "query": self.sql, "limit": limited(None, rows_max) })))]
    }
}

/// Appends one event to a stream.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AppendEvent {
    stream: String,
    r#type: String,
    /// A string that contains JSON, which is stored exactly as it is written.
    #[serde(deserialize_with = "json_text")]
    #[schema(value_type = String)]
    data: Box<RawValue>,
    /// Any text that is unique in the stream. Repeating the call with the same id does not append the event again.
    id: Option<String>,
    /// Fails unless this is the version of the stream's last event. -1 means that the stream must not exist.
    expected_version: Option<i64>,
}

/// An event as `POST /streams/{stream}` accepts it.
#[derive(Serialize)]
struct NewEvent {
    r#type: String,
    data: Box<RawValue>,
    id: Option<String>,
}

impl Tool for AppendEvent {
    const WRITES: bool = true;

    fn calls(self, _: usize) -> Calls {
        let Self { stream, r#type, data, id, expected_version } = self;
        let expected = expected_version.map_or("any".to_owned(), |version| version.to_string());
        let uri = format!("/streams/{}?expected={expected}", encoded(&stream));
        vec![("result", post(&uri, &[NewEvent { r#type, data, id }]))]
    }
}

fn json_text<'de, D: Deserializer<'de>>(from: D) -> Result<Box<RawValue>, D::Error> {
    RawValue::from_string(String::deserialize(from)?)
        .map_err(|error| D::Error::custom(format!("data is not JSON: {error}")))
}

fn limited(asked: Option<usize>, rows_max: usize) -> usize {
    asked.unwrap_or(ROWS_DEFAULT).min(rows_max)
}

fn select(query: &str, limit: usize) -> RouteCall {
    post("/sql", &json!({ "query": query, "limit": limit, "read_only": true }))
}

fn get(uri: &str) -> RouteCall {
    RouteCall { method: Method::GET, uri: uri.to_owned(), body: String::new() }
}

fn post(uri: &str, body: &impl Serialize) -> RouteCall {
    let body = serde_json::to_string(body).expect("all keys are strings");
    RouteCall { method: Method::POST, uri: uri.to_owned(), body }
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn encoded(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}
