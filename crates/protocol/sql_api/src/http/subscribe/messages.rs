//! Formats what a SQL subscription sends to an HTTP client, as server-sent events: the changed rows, the progress from
//! which the client can continue, resets, notices and errors.
//!
//! In a change, `row` is the last field, so that a client can use its text as the identity of the row. Its `diff` is
//! positive if the row was added to the result, and negative if it was removed.
//!
//! A *reset* tells the client to discard its rows, because the result is sent again. Several subscriptions can share
//! one response, and each message then has the `id` that the client has chosen for its subscription.

use datafusion::arrow::array::RecordBatch;
use daybook_listen::route::Problem;
use daybook_session::SqlError;
use daybook_types::Lsn;
use daybook_value::{JsonRows, JsonStyle, Zone};
use serde_json::{Value, json};

/// A chunk ends with the row that exceeds this size.
const CHUNK_BYTES_MAX: usize = 16 * 1024;
const CHUNK_ROWS_MAX: usize = 256;

pub(super) struct Messages {
    /// Set if the subscription shares its response.
    id: Option<Value>,
}

impl Messages {
    pub fn with_id(id: &str) -> Self {
        Self { id: Some(id.into()) }
    }

    pub fn without_id() -> Self {
        Self { id: None }
    }

    /// Returns the next chunk of changes, which begins at the row `sent`, and advances `sent`.
    pub fn changes(
        &self,
        lsn: Lsn,
        rows: &RecordBatch,
        diffs: &[i64],
        zone: Zone,
        sent: &mut usize,
    ) -> Result<String, SqlError> {
        assert_eq!(rows.num_rows(), diffs.len(), "each row has a diff");
        let rows = rows.slice(*sent, CHUNK_ROWS_MAX.min(diffs.len() - *sent));
        let columns = Vec::from_iter(0..rows.num_columns());
        let json = JsonRows::new(&rows, &columns, JsonStyle::Postgres(zone)).map_err(SqlError::from)?;
        let id = self.id.as_ref().map(|id| format!("\"id\":{id},")).unwrap_or_default();

        let mut chunk = String::new();
        for row in 0..rows.num_rows() {
            // Stored JSON may have newlines between tokens, which would end the field.
            let object = json.object(row).map_err(SqlError::from)?.replace(['\n', '\r'], " ");
            chunk += &format!("data: {{{id}\"lsn\":{lsn},\"diff\":{},\"row\":{object}}}\n\n", diffs[*sent]);
            *sent += 1;
            if chunk.len() > CHUNK_BYTES_MAX {
                break;
            }
        }
        Ok(chunk)
    }

    /// Builds the message that reports the progress of a subscription. For a single subscription, the position is the
    /// id of the event, which `EventSource` sends when it reconnects.
    pub fn progress(&self, lsn: Lsn, position: &str) -> String {
        match &self.id {
            Some(id) => format!("event: progress\ndata: {{\"id\":{id},\"lsn\":{lsn},\"position\":\"{position}\"}}\n\n"),
            None => format!("event: progress\nid: {position}\ndata: {{\"lsn\":{lsn}}}\n\n"),
        }
    }

    pub fn reset(&self) -> String {
        self.event("reset", json!({}))
    }

    pub fn notice(&self, notice: &SqlError) -> String {
        self.event("notice", json!({ "message": notice.message, "sqlstate": notice.sqlstate, "hint": notice.hint }))
    }

    pub fn problem(&self, problem: Problem) -> String {
        let document = match &self.id {
            Some(id) => problem.with("id", id.clone()),
            None => problem,
        };
        format!("event: problem\ndata: {}\n\n", document.body())
    }

    fn event(&self, name: &str, mut data: Value) -> String {
        if let Some(id) = &self.id {
            data["id"] = id.clone();
        }
        format!("event: {name}\ndata: {data}\n\n")
    }
}
