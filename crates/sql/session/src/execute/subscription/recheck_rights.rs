//! Ends a subscription when the rights, row policies or definitions with which it was planned no longer apply.
//!
//! A subscription can run for days, and its user can lose a right meanwhile. So `feed.rs` asks the [`Guard`] before it
//! returns each event.
//!
//! Invariant: rows are checked after they were read, so the check includes every revocation before them.
//!
//! A definition keeps its `id` through renames, and `altered` is the LSN of its last change. A `Readable` is a table, a
//! view or a topic that needs a right to be read. `view_inputs` are those behind the views of the query, which the user
//! need not be allowed to read, but which errors can quote. A table is *append-only* if it is not `is_keyed`. Its
//! `envelope` is the rule by which a record changes its rows, and `own_topic` is set if its topic was created with it.
//! The definitions, the rights and the topics are immutable snapshots, so equal addresses mean that nothing has
//! changed.

use std::sync::{Arc, Weak};

use daybook_auth::AccessState;
use daybook_catalog::Catalog;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_table::{Column, TableDefinition};
use daybook_text::sqlstate;

use super::inputs::InputPlan;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::plan::applied_policies::AppliedPolicies;
use crate::plan::checked::{InputRefusal, check_inputs};
use crate::plan::names::SessionNames;

pub(super) struct Guard {
    pub privileges: Privileges,
    policies: AppliedPolicies,
    /// The committed definitions at the start, to which all names refer.
    committed: Arc<SqlCatalog>,
    /// The definitions as the session had them. Its transaction can have changed some.
    of_session: Arc<SqlCatalog>,
    names: Vec<String>,
    /// The columns of stored rows that it reads itself, and not through a view: the name of the relation, and the index.
    columns: Vec<(String, usize)>,
    /// What the query names. The user must be allowed to read it.
    reads: Vec<Readable>,
    view_inputs: Vec<Readable>,
    /// Whether the client has asked for `RESUME`, so that the subscription can be planned and started again. If so, a
    /// changed table or plain view fails the check, and the new definition is then used. A replaced materialized view
    /// still passes.
    is_resumable: bool,
    /// The state that has passed the last check.
    checked: (Weak<SqlCatalog>, Weak<AccessState>, Weak<Catalog>),
}

impl Guard {
    /// Records the definitions, rights and policies on which the query that was planned with `names` depends.
    pub fn new(
        names: &SessionNames,
        inputs: &[InputPlan],
        policies: AppliedPolicies,
        of_session: Arc<SqlCatalog>,
        is_resumable: bool,
    ) -> Self {
        let uses = names.uses();
        let columns = inputs.iter().flat_map(|input| input.columns.iter().map(|column| (input.view.name(), *column)));
        Self {
            privileges: names.privileges.clone(),
            policies,
            committed: Arc::clone(&names.definitions),
            of_session,
            names: uses.definitions,
            columns: columns.collect(),
            reads: uses.reads,
            view_inputs: uses.view_inputs,
            is_resumable,
            checked: Default::default(),
        }
    }

    /// Fails if the subscription must not send any more rows. It is cheap while nothing has changed.
    pub fn check(&mut self) -> Result<(), SqlError> {
        self.privileges.admit()?;
        if self.is_checked() {
            return Ok(());
        }

        let shared = &self.privileges.shared;
        let current = shared.definitions();
        let access = shared.access.state();
        let topics = shared.shard.catalog();

        let stopped =
            match check_inputs(&self.privileges, &self.reads, &self.names, &self.policies, &self.committed, &current) {
                Err(InputRefusal::Denied(readable)) => return Err(self.denial(&readable)),
                Err(InputRefusal::PoliciesChanged) => {
                    return Err(outdated("the row policies for this subscription have changed".to_owned()));
                }
                // A view has *stopped*, because its owner lacks a right on an input. That also happens if the input was
                // dropped, which the errors below explain better. So this error is returned last.
                Err(InputRefusal::Stopped(error)) => Err(error),
                Ok(()) => Ok(()),
            };
        if let Some(name) = self.names.iter().find(|name| self.has_changed_columns(name, &current)) {
            return Err(outdated(format!("a column of table \"{name}\" was dropped or altered")));
        }
        if !self.names.iter().all(|name| self.is_still_defined(name, &current)) {
            return Err(no_longer_defined());
        }
        if let Some(name) = self.names.iter().find(|name| self.may_be_truncated(name, &current, &topics)) {
            return Err(outdated(format!("table \"{name}\" was truncated or altered")));
        }
        stopped?;

        self.checked = (Arc::downgrade(&current), Arc::downgrade(&access), Arc::downgrade(&topics));
        Ok(())
    }

    /// Waits until a check can have another result than the last one. Cancel safe.
    pub async fn changed(&self) {
        self.privileges.identity.lost(|_| self.is_checked()).await;
    }

    /// Whether the user may read everything that the query reads, including the inputs of views and hidden rows.
    pub fn sees_inputs(&self) -> bool {
        self.privileges.first_denied(&self.view_inputs).is_none()
    }

    /// An error of the query, as the user may see it.
    pub fn redact(&self, error: SqlError) -> SqlError {
        self.privileges.redact(error, &self.renamed(&self.view_inputs, &self.privileges.shared.definitions()))
    }

    fn is_checked(&self) -> bool {
        let shared = &self.privileges.shared;
        let (definitions, access, topics) = &self.checked;
        definitions.as_ptr() == Arc::as_ptr(&shared.definitions())
            && access.as_ptr() == Arc::as_ptr(&shared.access.state())
            && topics.as_ptr() == Arc::as_ptr(&shared.shard.catalog())
    }

    fn denial(&self, denied: &Readable) -> SqlError {
        match denied {
            // The privileges on an object end with it.
            Readable::Table { name, .. } | Readable::View(name) if self.privileges.definition(name).is_none() => {
                no_longer_defined()
            }
            _ => self.privileges.deny_read(denied),
        }
    }

    fn renamed(&self, reads: &[Readable], current: &SqlCatalog) -> Vec<Readable> {
        reads.iter().map(|readable| readable.renamed(&self.committed, current)).collect()
    }

    /// The right to read a name must not continue to apply to a query that was dropped or replaced. A rename matters only if
    /// another definition takes the name, because the client then probably means that one.
    fn is_still_defined(&self, name: &str, current: &SqlCatalog) -> bool {
        // An administrator may read everything, so the old plan can reveal nothing to it.
        let may_keep_plan = !self.is_resumable && self.privileges.identity.is_administrator();
        let Some(old) = self.of_session.get(name) else { return may_keep_plan };
        let Some(new) = current.by_id(old.id) else { return may_keep_plan };
        let is_taken = current.get(name).is_some_and(|holder| holder.id != old.id);

        // If a materialized view gets a new query, the subscription receives the difference as a change.
        let has_same_rows = old.kind == DefinitionKind::MaterializedView || old.text == new.text;
        let tables = old.table().ok().zip(current.get(&new.name).and_then(|new| new.table().ok()));
        let is_followed = tables.is_some_and(|(old, new)| self.follows_table(old, new));
        !is_taken && (has_same_rows || is_followed || may_keep_plan)
    }

    /// Whether `name` is an append-only table that can have been truncated since the start. No record describes that
    /// removal, so the subscription would keep the rows.
    fn may_be_truncated(&self, name: &str, current: &SqlCatalog, topics: &Catalog) -> bool {
        let Some(old) = self.committed.get(name).filter(|old| old.kind == DefinitionKind::Table) else { return false };
        let Some(new) = current.by_id(old.id).filter(|new| new.altered != old.altered) else { return false };
        let Some(table) = old.table().ok().filter(|table| !table.is_keyed()) else { return false };

        // TRUNCATE writes the unchanged definition to the log again, and trims the topic. After a further change, only
        // the trim shows it.
        let is_stored_again = old.name == new.name && old.text == new.text;
        let shard = &self.privileges.shared.shard;
        let own_topic = topics.topic(&table.topic).filter(|_| table.own_topic.is_some());
        is_stored_again || own_topic.is_some_and(|topic| shard.topic_history(topic.id).trimmed > old.altered)
    }

    /// Whether the subscription continues with `new`, a later version of the table `old`. If so, the subscription still
    /// ends when the table loses a column that it reads.
    fn follows_table(&self, old: &TableDefinition, new: &TableDefinition) -> bool {
        match self.is_resumable {
            true => old == new,
            false => old.topic == new.topic && old.envelope == new.envelope,
        }
    }

    /// A subscription decodes an append-only table as it was planned. After a change of `NOT NULL`, the subscription
    /// and the table would disagree on which records are valid rows. Over stored rows, its plan only relies on the columns
    /// that it reads to have no NULL. For a *captured* table, which a source copies from
    /// another database, the plan can also contain how a column is compared, such as the order of the labels of an
    /// enum.
    fn has_changed_columns(&self, name: &str, current: &SqlCatalog) -> bool {
        let old = self.committed.get(name).filter(|old| old.kind == DefinitionKind::Table);
        let is_captured = old.is_some_and(|old| old.captured().is_some());
        let new =
            old.and_then(|old| current.get(&current.by_id(old.id).filter(|new| new.altered != old.altered)?.name));
        let (Some(Ok(old)), Some(Ok(new))) = (old.map(|old| old.table()), new.map(|new| new.table())) else {
            return false;
        };
        let has_changed = |(at, column): (usize, &Column)| match new.columns.iter().find(|now| now.id == column.id) {
            Some(now) if is_captured => {
                (now.comparison != column.comparison || now.locale != column.locale)
                    && self.columns.contains(&(name.to_owned(), at))
            }
            Some(now) if old.is_keyed() => {
                now.nullable && !column.nullable && self.columns.contains(&(name.to_owned(), at))
            }
            Some(now) => now.nullable != column.nullable,
            // The column was dropped. If it was NOT NULL, the records of Kafka producers that lack it now become rows.
            None => !column.nullable && !is_captured && old.own_topic.is_none(),
        };
        old.columns.iter().enumerate().any(has_changed)
    }
}

fn no_longer_defined() -> SqlError {
    outdated("a table or view of this subscription was dropped, replaced or not committed".to_owned())
}

fn outdated(message: String) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("subscribe again")
}
