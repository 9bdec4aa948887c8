//! The options and the column names of a sink `INTO EVENTS`, which appends each new row of a query as an event to a
//! stream of this cluster.
//!
//! The sink itself is in `connector/sink_runtime`. These names are here because the SQL layer needs them too: it checks
//! the statement, and orders the rows for the sink.

use daybook_text::SqlError;

use crate::sink::{SinkDefinition, SinkInput, SinkMode, SinkOptions};

/// The kind of target, in lower case.
const KIND: &str = "events";
/// The *category* of all streams to which the sink appends, such as `invoice` for the stream `invoice-17`. It is also
/// the name of their topic.
pub const CATEGORY_OPTION: &str = "category";
/// With the value `true`, what the sink writes may reach its own input. A sink `INTO TOPIC` has this option too.
pub const CYCLE_OPTION: &str = "allow_cycle";
/// With the value `true`, the sink is *conditional*: it appends the event of a row only if its stream has not changed since
/// the query has computed that row.
pub const CONDITION_OPTION: &str = "if_unchanged";
/// The name of the stream. It is the key of the sink, so a row that is refused and set aside (*parked*) holds back the
/// later events of its stream.
pub const STREAM_COLUMN: &str = "stream";
/// The position of the event that has caused the row. The rows of a batch are sorted by this column.
pub const CAUSE_POSITION_COLUMN: &str = "cause_position";
/// The rows with the same position are sorted by this column, if there is one.
pub const ORDINAL_COLUMN: &str = "ordinal";
/// The columns by which a sink recognizes an event that it has appended with an earlier query.
pub const IDENTIFYING_COLUMNS: [&str; 4] = ["cause", CAUSE_POSITION_COLUMN, STREAM_COLUMN, "type"];

impl SinkDefinition {
    /// Whether it is a sink `INTO EVENTS`.
    pub fn appends_events(&self) -> bool {
        self.kind == KIND
    }

    /// Whether it is a conditional sink `INTO EVENTS`. It reads its query like a sink of upserts, but only adds events.
    pub fn appends_conditionally(&self) -> bool {
        self.appends_events() && self.requires_upserts()
    }

    /// Whether it has `allow_cycle = 'true'`.
    pub fn allows_cycle(&self) -> bool {
        SinkOptions::from_iter(&self.options).flag(CYCLE_OPTION, false).is_ok_and(|allows| allows)
    }

    /// Checks the options of a sink `INTO EVENTS`, and gives it the only mode and key that it can have.
    pub(super) fn complete_for_events(&mut self) -> Result<(), SqlError> {
        if !matches!(self.input, SinkInput::Relation(_) | SinkInput::Query(_)) {
            return Err(SqlError::unsupported("a sink INTO EVENTS needs one query, view or table as its input")
                .with_hint("select the columns stream, type, data, cause and cause_position"));
        }
        if !self.options.contains_key(CATEGORY_OPTION) {
            return Err(SqlError::invalid_parameter("a sink INTO EVENTS needs the option category")
                .with_hint("to append to streams such as invoice-17, add category = 'invoice'"));
        }
        SinkOptions::from_iter(&self.options).flag(CYCLE_OPTION, false)?;

        let (mode, key) = match SinkOptions::from_iter(&self.options).flag(CONDITION_OPTION, false)? {
            true => (SinkMode::Upsert, IDENTIFYING_COLUMNS.map(str::to_owned).into()),
            false => (SinkMode::Append, vec![STREAM_COLUMN.to_owned()]),
        };
        if self.mode.as_ref().is_some_and(|given| *given != mode)
            || self.key.as_ref().is_some_and(|given| *given != key)
        {
            return Err(SqlError::invalid_parameter("a sink INTO EVENTS always appends, and chooses its key itself")
                .with_hint(
                    "remove the options mode and key; to change if_unchanged, drop the sink and create it again",
                ));
        }
        if mode == SinkMode::Upsert && self.skips_load() {
            return Err(SqlError::invalid_parameter("a sink with if_unchanged cannot have load = 'false'")
                .with_hint("omit the earlier rows in the query, for example with a condition on their time"));
        }
        self.mode = Some(mode);
        self.key = Some(key);
        Ok(())
    }
}
