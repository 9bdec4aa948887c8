//! The system table `daybook.source_omissions`, and the notices that refer to it. An *omission* is something in the
//! upstream database that a source does not copy completely, so that the user should not assume an exact copy.
//!
//! An omission names a table and its columns. So it needs the same rights as the row of that table in `daybook.source_tables`.
//!
//! A *source* copies the tables of another (*upstream*) database, and follows their changes. A *sink* `FROM SOURCE`
//! sends all these tables on to a third system.

use std::collections::BTreeSet;

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_connector_statements::source::{Omission, SourceState, SourceStatus, TableName};
use daybook_text::quoted;

use super::sources::statuses;
use super::system_table::{Row, SystemTable, text, texts};
use crate::authorize::privileges::Privileges;

pub(super) fn omissions(privileges: &Privileges) -> SystemTable {
    let fields = Vec::from(["source", "schema", "table", "omitted", "column", "reason", "remedy"].map(text));
    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        for (name, status) in statuses(&privileges) {
            rows.extend(row_of_source(&name, &status.state));
            for Omission { table, part, reason, remedy, .. } in visible(&privileges, &status) {
                rows.push(vec![
                    texts(&name),
                    texts(table.schema),
                    texts(table.table),
                    texts(part.name()),
                    ScalarValue::Utf8(part.column().map(str::to_owned)),
                    texts(reason),
                    texts(remedy),
                ]);
            }
        }
        Ok(rows)
    })
}

/// The omissions come from the running source. Without this row, a source that does not run could seem to be complete.
fn row_of_source(name: &str, state: &SourceState) -> Option<Row> {
    let remedy = match state {
        SourceState::Copying | SourceState::Streaming | SourceState::Promoting | SourceState::Promoted => return None,
        SourceState::Connecting => "Wait until it has connected.".to_owned(),
        SourceState::Paused => format!("ALTER SOURCE {} RESUME", quoted(name)),
        SourceState::Retrying { .. } | SourceState::Stopped { .. } => {
            "daybook.sources has the reason and the remedy.".to_owned()
        }
    };
    let reason = format!("the source is {}, so it captures nothing, and this list can be incomplete", state.name());
    let null = || ScalarValue::Utf8(None);
    Some(vec![texts(name), null(), null(), texts("source"), null(), texts(reason), texts(remedy)])
}

/// Counts the tables that a sink `FROM SOURCE` cannot send completely, because of its source.
pub(crate) fn notice_for_sink(privileges: &Privileges, sink: &SinkDefinition) -> Option<String> {
    let SinkInput::Source(source) = &sink.input else { return None };
    notice(privileges, source, |table| !sink.excludes(&table.schema, &table.table))
}

/// Counts the wanted tables that have an omission. `None` if the user may see no such table.
pub(crate) fn notice(privileges: &Privileges, source: &str, is_wanted: impl Fn(&TableName) -> bool) -> Option<String> {
    if !privileges.identity.allows(Operation::Describe, Resource::CLUSTER) {
        return None;
    }

    let status = privileges.shared.sources.as_ref()?.status(source)?;
    let omissions = visible(privileges, &status);
    let tables = BTreeSet::from_iter(omissions.into_iter().map(|omission| omission.table).filter(is_wanted));
    let subject = match tables.len() {
        0 => return None,
        1 => "1 table of the database is".to_owned(),
        count => format!("{count} tables of the database are"),
    };
    Some(format!("{subject} not captured completely; daybook.source_omissions has the reasons and the remedies"))
}

fn visible(privileges: &Privileges, status: &SourceStatus) -> Vec<Omission> {
    let mut omissions = status.all_omissions();
    omissions.retain(|omission| privileges.allows_topic(Operation::Read, &omission.topic));
    omissions
}
