//! Executes `ALTER TABLE`, `ALTER VIEW` and `ALTER MATERIALIZED VIEW`. It finds the relation, and turns a rename or new
//! options into a change of its definition. New indexes continue in `index.rs`, and changes of columns and constraints
//! in `write/alter_table.rs`.
//!
//! A *scheduled* view is a materialized view with the option `refresh`. It is stored as a table, so its `kind` differs
//! from the `shown_kind` that statements name. `SET (append_only = false)` lets a table without a key lose rows.

use daybook_command::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::REFRESH_OPTION;
use daybook_sql_catalog::{ON_ERROR_OPTION, skips_on_error};
use daybook_statement::{Alter, AlterAction, TableAction};
use daybook_text::sqlstate;

use super::dbt::replacement_of_forgotten_view;
use super::index::create_index;
use super::pending::{change_definition, change_together};
use super::reserved_names::refuse_relation_name;
use super::scheduled_view::{other_maintenance, set_options};
use super::write::{Work, execute_write};
use crate::context::define_error::refusal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

const APPEND_ONLY: &str = "append_only";

pub(crate) async fn alter_relation(session: &mut SessionState, alter: &Alter) -> Result<Answer, SqlError> {
    let Alter { tag, name, .. } = alter;
    let Some(found) = session.named_definition(name) else {
        return skip_if(alter.if_exists, tag, SqlError::unknown_relation(name));
    };
    let is_relation =
        matches!(found.kind, DefinitionKind::Table | DefinitionKind::View | DefinitionKind::MaterializedView);
    if !is_relation || alter.kind.is_some_and(|kind| kind != found.shown_kind()) {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a {}", found.shown_kind())));
    }

    refuse_relation_name(name)?;
    let name = name.clone();
    let change = match alter.action.clone() {
        AlterAction::Rename { to } if to == name && alter.new_schema.is_some() => return Ok(done(tag)),
        AlterAction::Rename { to } => {
            refuse_relation_name(&to)?;
            if let Some(changes) = replacement_of_forgotten_view(session, &name, &to) {
                return change_together(session, changes).await.map(|()| done(tag));
            }
            Change::Rename { name, to }
        }
        AlterAction::SetOptions(options) if found.is_scheduled() => {
            return Box::pin(set_options(session, &found, &options)).await.map(|()| done(tag));
        }
        AlterAction::SetOptions(options)
            if found.kind == DefinitionKind::MaterializedView && options.contains_key(REFRESH_OPTION) =>
        {
            return Err(other_maintenance(&name));
        }
        AlterAction::SetOptions(options) if found.kind == DefinitionKind::View => {
            let view = found.view()?.with_options(&options)?;
            let kind = found.kind;
            let text = found.text_with(view.text(), found.scope());
            let uses = found.uses.clone();
            Change::Alter(daybook_command::AlterDefinition { kind, name, text, uses })
        }
        AlterAction::SetOptions(options)
            if found.kind == DefinitionKind::Table && options.contains_key(APPEND_ONLY) =>
        {
            let is_false = |value: &str| ["false", "off"].contains(&value.to_ascii_lowercase().as_str());
            if options.len() > 1 || !options[APPEND_ONLY].as_deref().is_some_and(is_false) {
                return Err(SqlError::invalid_parameter(
                    "append_only can only be set to false, and without other options",
                )
                .with_hint("to keep a new table append-only, create it with ENVELOPE APPEND"));
            }
            return Box::pin(execute_write(session, Work::AlterTable(&name, &[TableAction::AllowRemovals]))).await;
        }
        AlterAction::SetOptions(options)
            if found.kind == DefinitionKind::Table && options.contains_key(ON_ERROR_OPTION) =>
        {
            if options.len() > 1 {
                return Err(SqlError::invalid_parameter(
                    "on_error of a table cannot be set together with other options",
                )
                .with_hint("use a separate ALTER TABLE"));
            }
            let action = TableAction::SetOnError { skips: skips_on_error(options[ON_ERROR_OPTION].as_deref())? };
            return Box::pin(execute_write(session, Work::AlterTable(&name, &[action]))).await;
        }
        AlterAction::SetOptions(options)
            if found.kind == DefinitionKind::Table
                && options.get(daybook_sql_catalog::HISTORY_OPTION).is_some_and(Option::is_some) =>
        {
            super::table_history::check_history(session, found.table()?)?;
            let kept = found.unkept_topic().map(|topic| Change::Annotate(vec![found.keep_topic(topic)]));
            let changes = [Change::SetOptions { name, options }].into_iter().chain(kept).collect();
            return change_together(session, changes).await.map(|()| done(tag));
        }
        AlterAction::SetOptions(options) => Change::SetOptions { name, options },
        AlterAction::Table(actions) => {
            return Box::pin(execute_write(session, Work::AlterTable(&name, &actions))).await;
        }
        AlterAction::CreateIndex { if_not_exists, index, definition } => {
            return create_index(session, &found, index, definition, if_not_exists).await;
        }
    };

    change_definition(session, change).await?.map_err(|error| refusal(&error))?;
    Ok(done(tag))
}

pub(super) fn skip_if(skips: bool, tag: &str, error: SqlError) -> Result<Answer, SqlError> {
    if !skips {
        return Err(error);
    }
    Ok(Answer::Done { tag: tag.to_owned(), notice: Some(format!("{}, skipping", error.message)) })
}
