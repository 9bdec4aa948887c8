//! The system table `daybook.recent_errors`: the last errors of sources, tables, views and sinks, including those that
//! have ended. An operator can see there why something was interrupted during the night. These errors quote no rows,
//! but a message still needs the same rights as the object's current error.

use datafusion::scalar::ScalarValue;
use daybook_connector_statements::recent_errors::RecentError;
use daybook_connector_statements::sink::SinkState;
use daybook_query::SqlError;

use super::sinks::sees_values;
use super::sources::statuses;
use super::system_table::{Row, SystemTable, bigint, boolean, moment, number, text, texts, time};
use super::view_operators::{sees_figures, sees_operators};
use crate::plan::names::SessionNames;

/// The errors of one object, each with whether it has ended.
struct History {
    kind: &'static str,
    name: String,
    errors: Vec<(RecentError, bool)>,
    shows_messages: bool,
}

pub(super) fn recent_errors(names: &SessionNames) -> SystemTable {
    let mut fields = Vec::from(["kind", "name", "table_name"].map(text));
    fields.extend([time("first_at"), time("last_at"), bigint("count"), text("code"), text("message")]);
    fields.extend([bigint("member"), boolean("has_ended")]);

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let own_node = names.shared.shard.node();
        let mut rows: Vec<Row> = Vec::new();
        for history in of_sources(&names).into_iter().chain(of_relations(&names)).chain(of_sinks(&names)?) {
            let shown = |text: Option<String>| ScalarValue::Utf8(text.filter(|_| history.shows_messages));
            for (error, has_ended) in history.errors {
                let mut row = vec![texts(history.kind), texts(&history.name), shown(error.table)];
                row.extend([moment(error.first.0), moment(error.last.0), number(error.count)]);
                row.extend([shown(error.code), shown(Some(error.message))]);
                row.extend([number(error.member.unwrap_or(own_node).0), has_ended.into()]);
                rows.push(row);
            }
        }
        Ok(rows)
    })
}

fn of_sources(names: &SessionNames) -> Vec<History> {
    let mut histories = Vec::new();
    for (name, status) in statuses(&names.privileges) {
        // `with_ends` pairs each error with whether it has ended. The closure says whether that table, or for `None`
        // the whole source, still fails.
        let errors = status.recent_errors.with_ends(|table| match table {
            Some(table) => status.stopped_tables().any(|(stopped, _)| stopped.name.to_string() == table),
            None => status.state.reason().is_some(),
        });
        histories.push(History { kind: "source", name, errors, shows_messages: true });
    }
    histories
}

fn of_relations(names: &SessionNames) -> Vec<History> {
    let definitions = names.shared.definitions();
    let mut histories = Vec::new();
    for relation in names.shared.views.with_tables() {
        let errors = relation.recent_errors();
        let Some(definition) = definitions.get(&relation.name()).filter(|_| !errors.is_empty()) else { continue };

        // A row that a policy hides can be the cause of an error.
        if sees_figures(&names.privileges, definition, &definitions) {
            let kind = if relation.is_table() && !definition.is_scheduled() { "table" } else { "view" };
            let shows_messages = sees_operators(names, definition, &relation);
            histories.push(History { kind, name: definition.name.clone(), errors, shows_messages });
        }
    }
    histories
}

fn of_sinks(names: &SessionNames) -> Result<Vec<History>, SqlError> {
    let Some(control) = &names.shared.sinks else { return Ok(Vec::new()) };
    let definitions = names.shared.definitions();

    let mut histories = Vec::new();
    for status in control.statuses()?.into_iter().filter(|status| !status.recent_errors.is_empty()) {
        let Some(definition) = definitions.get(&status.name).filter(|sink| names.privileges.sees(sink)) else {
            continue;
        };
        let errors =
            status.recent_errors.with_ends(|_| matches!(status.state, SinkState::Retrying | SinkState::Failed));
        let shows_messages = sees_values(names, definition.sink()?);
        histories.push(History { kind: "sink", name: status.name, errors, shows_messages });
    }
    Ok(histories)
}
