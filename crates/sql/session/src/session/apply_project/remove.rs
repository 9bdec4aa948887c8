//! Removes what a project has declared earlier and no longer does, and stores what it declares now. A *project* is a
//! folder of `CREATE` statements that `daybook apply` deploys, so deleting a file from it drops the objects of that
//! file.
//!
//! For example, the last run has declared the view `totals` and an index on `orders`. Each definition stores that in a
//! `Managed`, whose `is_defined` means that the project has created it. The present run collects the same in
//! `declared`, but has neither statement. So `totals` is *obsolete* and is dropped, and `orders` loses that index. No
//! such drop uses `CASCADE`, so the run fails if a definition outside the project still needs `totals`.
//!
//! The methods extend `Deployment`, the state of one run, and add each removal to `changes`, the report for the user.
//! `apply_project.rs` calls them in this order:
//!
//! 1. `drop_unfinished_replacements`, at the start, because new builds need the same names.
//! 2. `drop_unused`, before the new views and sinks are declared, because these can need the topic or the target of an
//!    obsolete one.
//! 3. `remove_parts`, after all statements, when the declared indexes, grants and properties are known.
//! 4. `drop_queries`, in the transaction that switches to the new views, which no longer read the obsolete ones.
//! 5. `drop_inputs`, after that commit, because the old views read their tables and columns until then.
//!
//! A *dry run* does everything in one transaction, and rolls it back. It cannot create sources or topics, so it must
//! skip the statements that need them. These are in `postponed`.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexKind};
use daybook_text::{quote_identifier, sqlstate, written_name};

use super::Deployment;
use super::declare::is_about_missing_input;
use crate::execute::dump::{object_in_sql, sql_name};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_together;
use crate::execute::project::changes::ListedChange;
use crate::execute::project::declaration::implied;
use crate::execute::project::managed::{Managed, authorize_management};

impl Deployment<'_> {
    /// Drops the obsolete policies and sinks, and the obsolete views that nothing else reads.
    pub(super) async fn drop_unused(&mut self) -> Result<(), SqlError> {
        for obsolete in self.obsolete().iter().filter(|obsolete| is_dropped_at_switch(obsolete)) {
            if self.session.state.definitions().users(&obsolete.name).next().is_none() {
                self.drop_definition(obsolete).await?;
            }
        }
        Ok(())
    }

    /// Drops the remaining obsolete views, and the functions that no table calls.
    pub(super) async fn drop_queries(&mut self) -> Result<(), SqlError> {
        for obsolete in self.obsolete() {
            let is_unused = self.session.state.definitions().users(&obsolete.name).next().is_none();
            if is_dropped_at_switch(&obsolete) || obsolete.kind == DefinitionKind::Function && is_unused {
                self.drop_definition(&obsolete).await?;
            }
        }
        Ok(())
    }

    /// Drops what an interrupted run has begun to build for the declared views.
    /// A changed materialized view is built beside the old one as a *replacement*, under a temporary name.
    /// `future_name` is the name that it will take.
    pub(super) async fn drop_unfinished_replacements(&mut self) -> Result<(), SqlError> {
        let definitions = self.session.state.definitions();
        let is_declared = |name: &str| self.declared.get(name).is_some_and(|declared| declared.is_defined);
        let mut unfinished = definitions.inputs_first();
        unfinished.retain(|view| view.future_name().is_some_and(is_declared) && view.name.ends_with("(replacement)"));

        for view in unfinished.iter().rev() {
            // Only other replacements can read it.
            self.execute(&implied(&format!("DROP {} CASCADE", object_in_sql(&definitions, view)), None)?).await?;
            self.changes.push(ListedChange::of("drop", view).with_detail("is left from an interrupted build"));
        }
        // A new build needs the same names.
        self.end_stage().await
    }

    /// Drops the columns that the statements of their tables no longer have, and all remaining obsolete definitions.
    pub(super) async fn drop_inputs(&mut self) -> Result<(), SqlError> {
        for (table, column) in std::mem::take(&mut self.surplus_columns) {
            let definitions = self.session.state.definitions();
            let Some(table) = definitions.get(&table) else { continue };
            let action = format!("DROP COLUMN {}", quote_identifier(&column));
            self.execute_removal(&format!("ALTER TABLE {} {action}", sql_name(&definitions, table))).await?;

            let loss = format!("the values of column \"{column}\"");
            self.changes.push(ListedChange { loss, ..ListedChange::of("alter", table).with_detail(action) });
        }

        let mut obsolete = self.obsolete();
        // A dry run may have been unable to drop some views, and has listed them.
        obsolete.retain(|each| !is_dropped_at_switch(each));
        obsolete.sort_by_key(|each| each.kind == DefinitionKind::Schema);
        for each in obsolete {
            self.drop_definition(&each).await?;
        }
        Ok(())
    }

    /// Removes the indexes, grants and properties that are no longer declared, and stores which ones are.
    pub(super) async fn remove_parts(&mut self) -> Result<(), SqlError> {
        // The statements that could not run would have declared some of them.
        if !self.postponed.is_empty() {
            return Ok(());
        }

        let definitions = self.session.state.definitions();
        let public = definitions.item_of(definitions.public_schema());
        let mut changes = Vec::new();
        for definition in definitions.all().chain([&public]) {
            let managed = Managed::of(definition, self.project);
            let declared = self.declared.get(&definition.name).cloned().unwrap_or_default();
            let is_obsolete = managed.is_defined && !declared.is_defined;
            if managed == declared || is_obsolete {
                continue;
            }

            let removals = managed.removals(&declared, definition);
            let privileges = &self.session.state.privileges;
            authorize_management(privileges, &definitions, definition, managed.grants != declared.grants)?;
            for (removal, described) in removals {
                changes.push(removal);
                self.changes.push(ListedChange::of("alter", definition).with_detail(described));
            }

            let dropped = self.remove_indexes(definition, &(&managed.indexes - &declared.indexes)).await?;
            self.changes.extend(dropped.iter().map(|index| ListedChange::new("drop", "index", index)));

            changes.push(declared.stored_in(definition, self.project));
            // A definition is listed as "adopted" if it existed already, and only now becomes a part of the project.
            // That line is also added if nothing else has changed, because a dry run without changes is not followed by
            // a real one.
            let adopted = ListedChange::of("adopt", definition);
            let is_listed =
                self.changes.iter().any(|change| (&change.kind, &change.name) == (&adopted.kind, &adopted.name));
            if !is_listed && (declared.is_defined && !managed.is_defined || self.changes.is_empty()) {
                self.changes.push(adopted);
            }
        }

        if changes.is_empty() {
            Ok(())
        } else {
            change_together(&mut self.session.state, vec![Change::Annotate(changes)]).await
        }
    }

    /// Drops the indexes of `relation` that have one of these stored names. Returns their names.
    pub(super) async fn remove_indexes(
        &mut self,
        relation: &CatalogItem,
        names: &BTreeSet<String>,
    ) -> Result<Vec<String>, SqlError> {
        let definitions = self.session.state.definitions();
        let mut dropped = Vec::new();
        for (name, index) in relation.indexes().into_iter().filter(|(name, _)| names.contains(name)) {
            let parts = definitions.split_name(&name);
            let statement = match index.kind {
                IndexKind::Constraint => {
                    format!(
                        "ALTER TABLE {} DROP CONSTRAINT {}",
                        sql_name(&definitions, relation),
                        quote_identifier(parts.1)
                    )
                }
                _ => format!("DROP INDEX {}", written_name(parts)),
            };
            self.execute_removal(&statement).await?;
            dropped.push(name);
        }
        Ok(dropped)
    }

    /// The definitions that the project no longer declares, each before those that it uses.
    fn obsolete(&self) -> Vec<Arc<CatalogItem>> {
        let is_declared = |name: &str| self.declared.get(name).is_some_and(|declared| declared.is_defined);
        let mut all = self.session.state.definitions().inputs_first();
        all.retain(|each| Managed::of(each, self.project).is_defined && !is_declared(&each.name));
        all.reverse();
        all
    }

    async fn drop_definition(&mut self, definition: &CatalogItem) -> Result<(), SqlError> {
        let state = &self.session.state;
        let definitions = state.definitions();
        // The table of a policy can have been dropped.
        if definitions.get(&definition.name).is_none() {
            return Ok(());
        }

        let text = format!("DROP {}", object_in_sql(&definitions, definition));
        let mut change = ListedChange::of("drop", definition);
        if definition.kind == DefinitionKind::Source {
            change.loss = "its position, so a new source would copy everything again".to_owned();
        }

        // No transaction can contain these two. A dry run therefore does not execute the drop, and only checks the
        // rights.
        if matches!(definition.kind, DefinitionKind::Source | DefinitionKind::Connection) {
            let statement = implied(&text, None)?;
            crate::authorize::authorize_statement(&state.privileges, &definitions, &statement.kind)?;
            self.execute_alone(&statement).await?;
        } else {
            self.execute_removal(&text).await?;
        }
        self.changes.push(change);
        Ok(())
    }

    async fn execute_removal(&mut self, text: &str) -> Result<(), SqlError> {
        match self.execute(&implied(text, None)?).await {
            // A statement that could not run may be the one that replaces the last reader.
            Err(error) if !self.postponed.is_empty() && is_about_missing_input(&error) => Ok(()),
            result => result.map_err(|error| {
                let message = format!("the project no longer declares something, but {text} fails: {}", error.message);
                let error = SqlError { message, position: None, ..error };
                match error.sqlstate == sqlstate::DEPENDENT_OBJECTS_STILL_EXIST {
                    true => error.with_hint(
                        "change or remove what reads it; in a view or a sink, list the columns instead of *",
                    ),
                    false => error,
                }
            }),
        }
    }
}

/// Whether it is dropped at the LSN at which the new views take effect.
fn is_dropped_at_switch(definition: &CatalogItem) -> bool {
    use DefinitionKind::{MaterializedView, Policy, Sink, View};
    matches!(definition.shown_kind(), View | MaterializedView | Policy | Sink)
}
