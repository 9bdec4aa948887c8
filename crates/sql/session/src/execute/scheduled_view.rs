//! Executes `REFRESH` and `ALTER` for *scheduled views*: materialized views with the option `refresh`. Such a view is
//! not updated with each change. Its whole query runs at an interval, so it can use SQL that cannot be maintained
//! incrementally. `write/refresh.rs` computes the rows.

use std::collections::BTreeMap;

use daybook_command::{AlterDefinition, DefinitionKind, DefinitionRefusal};
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::{CatalogItem, REFRESH_OPTION, retain_change};
use daybook_text::sqlstate;
use daybook_view::Retain;

use super::create_and_drop::check_select;
use super::owner::must_be_owner;
use super::pending::change_together;
use super::refresh_times::{OFFSET_OPTION, RefreshTimes};
use super::write::{Work, execute_write};
use crate::context::define_error::refusal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;
use crate::plan::catalog::pg::OWNER_NAME;

pub(super) const RETAIN_OPTION: &str = "retain";

const SCHEDULE_HINT: &str = "to run the query on a schedule instead, create the view WITH (refresh = '5 minutes'); it then \
    covers only the retained input, and a column with now() rewrites every row at each refresh";

/// `REFRESH MATERIALIZED VIEW`. An incremental view is always up to date, so only its name is checked.
pub(crate) async fn refresh(session: &mut SessionState, name: &str) -> Result<Answer, SqlError> {
    let view = session.named_definition(name).ok_or_else(|| SqlError::unknown_relation(name))?;
    match view.kind {
        _ if view.is_scheduled() && !session.privileges.identity.owns(&view) => {
            Err(must_be_owner(&session.privileges, &view))
        }
        _ if view.is_scheduled() => {
            execute_write(session, Work::Refresh { view: view.id, writes_all_rows: false }).await
        }
        DefinitionKind::MaterializedView => Ok(done("REFRESH MATERIALIZED VIEW")),
        kind => Err(refusal(&DefinitionRefusal::OtherKind { kind, name: name.to_owned() })),
    }
}

/// `ALTER MATERIALIZED VIEW … SET (…)` and `RESET (…)`.
pub(super) async fn set_options(
    session: &mut SessionState,
    item: &CatalogItem,
    options: &BTreeMap<String, Option<String>>,
) -> Result<(), SqlError> {
    if options.contains_key("time_zone") {
        return Err(SqlError::unsupported("the option time_zone cannot be altered, because the result depends on it")
            .with_hint("use CREATE OR REPLACE MATERIALIZED VIEW, which computes the view again"));
    }
    let view = item.view()?.with_options(options)?;
    if !view.options.contains_key(REFRESH_OPTION) {
        return Err(other_maintenance(&item.name));
    }
    check_options(&view)?;

    let text = item.text_with(view.text(), item.scope());
    let alter = AlterDefinition { kind: item.kind, name: item.name.clone(), text, uses: item.uses.clone() };
    let retain = retain_change(&item.name, view.options.get(RETAIN_OPTION).cloned());
    change_together(session, vec![Change::Alter(alter), Change::Annotate(vec![retain])]).await
}

pub(super) fn check_options(view: &CreateView) -> Result<(), SqlError> {
    for (name, value) in &view.options {
        match name.as_str() {
            REFRESH_OPTION | OFFSET_OPTION => _ = RefreshTimes::of(view)?,
            RETAIN_OPTION => _ = Retain::default().parse(value).map_err(SqlError::invalid_parameter)?,
            "time_zone" => {}
            other => {
                let message = format!("a materialized view with the option refresh has no option \"{other}\"");
                return Err(SqlError::invalid_parameter(message).with_hint(
                    "its other options are refresh_at, retain, time_zone and security_barrier; to write its changes to a topic, use \
                     CREATE SINK",
                ));
            }
        }
    }
    Ok(())
}

/// The value of `current_user` during a refresh.
pub(crate) fn owner_name(view: &CatalogItem) -> &str {
    view.owner.as_deref().map_or(OWNER_NAME, daybook_auth::name_in_sql)
}

/// The error for a statement that would add the option `refresh` to an existing view, or remove it.
pub(super) fn other_maintenance(name: &str) -> SqlError {
    SqlError::unsupported(format!("the option refresh cannot be added to or removed from materialized view \"{name}\""))
        .with_hint("create a view with another name, and exchange their names in one transaction")
}

/// Names the option `refresh` in the `error` that refuses an incremental view, if that option would allow its query.
pub(super) fn suggest_schedule(session: &mut SessionState, view: &CreateView, error: SqlError) -> SqlError {
    let is_about_query =
        matches!(error.sqlstate, sqlstate::FEATURE_NOT_SUPPORTED | sqlstate::INVALID_OBJECT_DEFINITION)
            || error.sqlstate.starts_with("54");
    if !is_about_query || check_select(session, &view.select).is_err() {
        return error;
    }

    let hint = match &error.hint {
        Some(first) => format!("{first}\n{SCHEDULE_HINT}"),
        None => SCHEDULE_HINT.to_owned(),
    };
    error.with_hint(hint)
}
