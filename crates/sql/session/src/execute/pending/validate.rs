//! Checks a transaction's changes of *definitions* (tables, views and other objects in the catalog) again when it
//! commits.
//!
//! Each statement was checked when it ran. But before `COMMIT`, other sessions can revoke a right, or create a view
//! that depends on something that this transaction drops. The check also returns the definitions that the changes rely
//! on, each with the LSN of its version, so that the state machine of the log can refuse the commit if one of them
//! changes at the last moment.
//!
//! `pending` has what each statement has asked for. The *draft* is the transaction's private copy of the catalog, and
//! its `changes` also include what follows for dependent views. Each change is tried on a copy of the current catalog.

use std::collections::BTreeMap;

use daybook_auth::{Operation, Resource};
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind, DropDefinition};
use daybook_connector_statements::sink::sink_of_view;
use daybook_query::SqlError;
use daybook_sql_catalog::{SqlCatalog, UNCOMMITTED};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::Draft;

use crate::authorize::owner_rights::changed_inputs::refuse_changed_denied_inputs;
use crate::authorize::privileges::Basis;
use crate::authorize::renames::refuse_ended_denials;
use crate::context::define_error::refusal;
use crate::execute::open_transaction::definition_change::{Change, Pending};
use crate::execute::owner::{authorize_owner, not_grantor};
use crate::execute::session_state::SessionState;

/// All statements of a transaction must fit in one entry of the log.
pub(crate) const TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Checks the draft against the current definitions and rights. Returns the definitions that it relies on.
pub(super) fn validate(
    session: &SessionState,
    pending: &[Pending],
    draft: &Draft,
) -> Result<BTreeMap<String, Lsn>, SqlError> {
    let mut trial = session.shared.definitions();
    let expected = draft.expected(&trial).map_err(|error| refusal(&error))?;
    authorize_changes(session, pending)?;
    // Access rules apply to names, so a rename must not escape a rule that denies something.
    refuse_ended_denials(&session.privileges, draft)?;

    let privileges = session.privileges.of_session_user().with_basis(Basis::Draft(draft.clone()));
    let mut text_bytes = 0;
    for change in draft.changes() {
        match change {
            DefinitionChange::Create(CreateDefinition { text, uses, .. })
            | DefinitionChange::Alter(AlterDefinition { text, uses, .. }) => {
                text_bytes += uses.iter().chain([text]).map(String::len).sum::<usize>();
            }
            // `authorize_changes` has checked the right for the sink, and its view goes with it.
            DefinitionChange::Drop(drop)
                if !drop.cascade && (drop.kind == DefinitionKind::Sink || sink_of_view(&drop.name).is_some()) => {}
            // Before COMMIT, other users can have added dependent views.
            DefinitionChange::Drop(drop) => {
                privileges.authorize_drop(&trial, &drop.name, drop.cascade)?;
                refuse_dropped_defaults(&trial, drop)?;
            }
            DefinitionChange::SetOwner { owner, .. } => {
                authorize_owner(&session.privileges, owner.as_deref())?;
                text_bytes += change.bytes();
            }
            other => text_bytes += other.bytes(),
        }
        trial.change(change, UNCOMMITTED, TimestampMs::NONE).map_err(|error| refusal(&error))?;
    }

    if text_bytes > TEXT_BYTES_MAX {
        let message =
            format!("the definitions of the transaction have {text_bytes} bytes, but the limit is {TEXT_BYTES_MAX}");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
    }

    // A materialized view or a sink must not gain or lose an input that its owner may not read.
    if draft.alters_definitions() {
        refuse_changed_denied_inputs(&session.privileges, &trial)?;
    }
    Ok(expected)
}

/// Rights can have been revoked since the statements ran.
fn authorize_changes(session: &SessionState, pending: &[Pending]) -> Result<(), SqlError> {
    // Each statement is checked with the owners and grants (the `Basis`) of the draft before it.
    let mut before = session.privileges.of_session_user().committed();
    let mut vacated = Vec::new();

    for Pending { change, draft, .. } in pending {
        let after = before.with_basis(Basis::Draft(draft.clone()));
        let privileges = std::mem::replace(&mut before, after);
        let authorize = |operation, name: &str| privileges.authorize(operation, Resource::view(name));
        if let Change::Rename { name, to } = change {
            // A source or a sink is renamed outside of a transaction, so its statement has just been authorized.
            let kind = draft.definitions().get(to).map(|renamed| renamed.kind);
            if matches!(kind, Some(DefinitionKind::Sink | DefinitionKind::Source)) {
                continue;
            }
            authorize(Operation::Delete, name)?;
            vacated.extend(kind.filter(|kind| kind.is_relation()).map(|_| (name, privileges.clone())));
        }

        match change {
            Change::Create(CreateDefinition { name, .. }) | Change::Alter(AlterDefinition { name, .. })
                if sink_of_view(name).is_some() => {}
            Change::Create(CreateDefinition { kind: DefinitionKind::Sink, name, .. }) => {
                privileges.authorize(Operation::Create, Resource::sink(name))?
            }
            Change::Alter(AlterDefinition { kind: DefinitionKind::Sink, name, .. }) => {
                privileges.authorize(Operation::Alter, Resource::sink(name))?
            }
            Change::DropAll(drops) => {
                let sinks = drops.iter().filter(|drop| drop.kind == DefinitionKind::Sink && !drop.cascade);
                for sink in sinks.filter_map(|drop| privileges.definition(&drop.name)) {
                    if !privileges.permits_on(Operation::Delete, &sink) {
                        privileges.authorize(Operation::Delete, Resource::sink(&sink.name))?;
                    }
                }
            }
            Change::Create(CreateDefinition { name, .. }) | Change::Rename { to: name, .. } => {
                authorize(Operation::Create, name)?;
                // If a relation takes a name that an earlier rename has vacated, it also takes over the views that have
                // read that name, even those of other users. So this needs the right to alter the former relation.
                for (_, at_rename) in vacated.iter().filter(|(former, _)| *former == name) {
                    at_rename.authorize(Operation::Alter, Resource::view(name))?;
                }
            }
            Change::Alter(AlterDefinition { name, .. })
            | Change::AddColumn { name, .. }
            | Change::AlterTable { name, .. }
            | Change::SetOptions { name, .. }
            | Change::SkipRecords { name, .. }
            | Change::CreateIndex { name, .. }
            | Change::DropIndex { name, .. } => authorize(Operation::Alter, name)?,
            Change::Annotate(changes) => {
                let is_grant = |each: &&DefinitionChange| matches!(each, DefinitionChange::Grant { .. });
                for name in changes.iter().filter(is_grant).map(DefinitionChange::name) {
                    if privileges.definition(name).is_some_and(|found| !privileges.may_grant(&found)) {
                        return Err(not_grantor(&session.privileges, name));
                    }
                }
            }
            Change::Drop(_) | Change::Truncate { .. } | Change::AllowRemovals { .. } => {}
        }
    }
    Ok(())
}

/// A table depends on the functions in its defaults. Dropping one of them must not remove the rows of that table.
pub(super) fn refuse_dropped_defaults(definitions: &SqlCatalog, drop: &DropDefinition) -> Result<(), SqlError> {
    if !drop.cascade || !matches!(drop.kind, DefinitionKind::Function | DefinitionKind::Schema) {
        return Ok(());
    }

    let is_member = |name: &str| drop.kind == DefinitionKind::Schema && name.starts_with(&drop.name);
    let is_table = |name: &str| definitions.get(name).is_some_and(|found| found.shown_kind() == DefinitionKind::Table);
    if definitions.dependents(&drop.name).iter().all(|name| is_member(name) || !is_table(name)) {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot drop a function that a DEFAULT of a table calls",
    )
    .with_hint("drop that column or table first; the column uses of daybook.definitions shows the table"))
}
