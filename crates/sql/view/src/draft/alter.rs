//! The changes that keep the state of every view: new names, added columns, options and indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{DefinitionChange, DefinitionRefusal};
use daybook_query::{CreateView, SqlError};
use daybook_relation::{TableDefinition, refuse_renamed_fields};
use daybook_shards::{Definition, DefinitionKind};
use daybook_sql_catalog::{Binding, CatalogItem};
use daybook_text::sqlstate;

use super::statement_text::{with_column, with_name, with_options, with_references};
use super::{Draft, DraftError};

/// Each index is updated with every change of its view.
const INDEXES_PER_VIEW_MAX: usize = 32;

impl Draft {
    pub fn rename(&mut self, name: &str, to: &str) -> Result<(), DraftError> {
        let old = self.prepare(name)?;
        self.apply(DefinitionChange::Rename { name: name.to_owned(), to: to.to_owned() })?;

        // A captured table must keep its version, which is derived from the LSN of its last change.
        if let Some(mut table) = old.captured().cloned() {
            table.extends.get_or_insert(old.altered.0);
            self.store(&*self.get(to)?, table.text(to), vec![])?;
        } else if old.uses.iter().all(|used| self.definitions.get(used).is_some()) {
            self.store(&*self.get(to)?, with_name(&old.text, to, &self.definitions)?, old.uses.clone())?;
        }

        self.vacated.values_mut().filter(|current| *current == name).for_each(|current| to.clone_into(current));
        self.vacated.insert(name.to_owned(), to.to_owned());
        if self.redefined.remove(name) {
            self.redefined.insert(to.to_owned());
        }
        self.occupy(to)
    }

    /// Puts the new names into the statements of renamed views, and of the views that use a vacated name.
    pub(super) fn follow_renames(&mut self) -> Result<(), DraftError> {
        let vacated = std::mem::take(&mut self.vacated);
        let current = |name: &String| vacated.get(name).unwrap_or(name).clone();
        let is_view = |kind| matches!(kind, DefinitionKind::View | DefinitionKind::MaterializedView);
        let mut rewritten = Vec::new();

        for view in self.definitions.inputs_first().into_iter().filter(|view| is_view(view.kind)) {
            let is_user = view.uses.iter().any(|used| vacated.contains_key(used));
            if !is_user && self.base.get(&view.name) == Some(&view) || view.future_name().is_some() {
                continue;
            }

            let mut text = with_name(view.statement(), &view.name, &self.definitions)?;
            if is_user {
                text = with_references(&text, &vacated, &self.definitions)?;
                rewritten.push(view.name.clone());
            }
            if view.kind == DefinitionKind::MaterializedView {
                let mut binding = Binding::of(&view);
                binding.inputs.values_mut().for_each(|input| input.name = current(&input.name));
                text = binding.text(&text);
            }
            self.store(&view, text, view.uses.iter().map(current).collect())?;
        }

        self.follow_renames_in_sinks(&vacated)?;
        for name in vacated.keys() {
            self.definitions.check_vacated(name)?;
        }
        self.refuse_errors(rewritten, &[sqlstate::UNDEFINED_TABLE, sqlstate::UNDEFINED_COLUMN])
    }

    /// `column` is a column definition of `CREATE TABLE`. Existing materialized views do not see it.
    pub fn add_column(&mut self, name: &str, column: &str) -> Result<(), DraftError> {
        let old = self.prepare_kind(name, DefinitionKind::Table)?;
        if old.captured().is_some() {
            let error = SqlError::unsupported(format!("the columns of table \"{name}\" follow its source"));
            return Err(error.with_hint("add the column in the upstream database").into());
        }

        let text = with_column(&old.text, column)?;
        let (before, mut after) =
            (old.table()?, TableDefinition { created: old.created, ..TableDefinition::parse(&text)? });
        let added = after.columns.pop();
        if added.as_ref().is_none_or(|added| !added.nullable || added.default.is_some()) || after != *before {
            let error = SqlError::unsupported(
                "only a column that allows NULL, has no DEFAULT and is not part of the key can be added",
            );
            return Err(error.with_hint("for other changes, create a second table over the same topic").into());
        }
        refuse_renamed_fields(before, added.as_slice(), self.views.shard())?;
        self.store(&old, text, vec![])?;

        let plain = self.definitions.users(name).filter(|view| view.kind == DefinitionKind::View);
        let plain = plain.map(|view| view.name.clone()).collect();
        self.refuse_errors(plain, &[sqlstate::AMBIGUOUS_COLUMN, sqlstate::SYNTAX_ERROR, sqlstate::GROUPING_ERROR])
    }

    /// Gives the views of a table without a key new states, because its topic cannot express the removal of a row.
    pub fn truncate(&mut self, name: &str) -> Result<(), DraftError> {
        let Definition { kind, name, text, uses, .. } =
            self.prepare_kind(name, DefinitionKind::Table)?.stored().clone();
        self.redefined.insert(name.clone());

        // With this change, a view that is created before the commit is a conflict.
        self.apply(DefinitionChange::Alter(daybook_command::AlterDefinition { kind, name, text, uses }))?;
        self.update_valid_dependents()
    }

    /// Changes options of a materialized view. `None` removes one.
    pub fn set_options(&mut self, name: &str, options: &BTreeMap<String, Option<String>>) -> Result<(), DraftError> {
        let old = self.prepare_kind(name, DefinitionKind::MaterializedView)?;
        if options.contains_key("time_zone") {
            let error =
                SqlError::unsupported("the option time_zone cannot be altered, because the result depends on it");
            return Err(error.with_hint("use CREATE OR REPLACE MATERIALIZED VIEW, which builds the view again").into());
        }

        let (statement, binding) = (with_options(old.statement(), options)?, Binding::of(&old));

        self.views.check_options(
            &CreateView::parse(&statement)?,
            &*self.planner().shape_of(name, false)?,
            &self.definitions,
        )?;
        self.store(&old, binding.text(&statement), old.uses.clone())
    }

    pub fn create_index(&mut self, view: &str, name: &str, columns: &[String]) -> Result<(), DraftError> {
        let old = self.prepare_kind(view, DefinitionKind::MaterializedView)?;
        let shape = self.planner().shape_of(view, false)?;
        if let Some(unknown) = columns.iter().find(|column| shape.schema.index_of(column).is_err()) {
            let message = format!("view \"{view}\" has no column \"{unknown}\"");
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).into());
        }

        let mut binding = Binding::of(&old);
        if binding.indexes.len() >= INDEXES_PER_VIEW_MAX {
            let message = format!("a view can have at most {INDEXES_PER_VIEW_MAX} indexes; drop one first");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).into());
        }
        binding.indexes.insert(name.to_owned(), columns.to_vec());
        self.store(&old, binding.text(old.statement()), old.uses.clone())
    }

    pub fn drop_index(&mut self, view: &str, name: &str) -> Result<(), DraftError> {
        let old = self.prepare_kind(view, DefinitionKind::MaterializedView)?;
        let mut binding = Binding::of(&old);

        binding.indexes.remove(name);
        self.store(&old, binding.text(old.statement()), old.uses.clone())
    }

    /// The view that has an index with this name.
    pub fn view_of_index(&self, name: &str) -> Option<String> {
        let mut views = self.definitions.all().filter(|view| view.future_name().is_none());
        views.find(|view| view.indexes().contains_key(name)).map(|view| view.name.clone())
    }

    fn prepare_kind(&mut self, name: &str, kind: DefinitionKind) -> Result<Arc<CatalogItem>, DraftError> {
        let found = self.prepare(name)?;
        if found.kind != kind {
            let cause = DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() };
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("{cause}, not a {kind}")).into());
        }
        Ok(found)
    }

    /// Fails if planning one of the views gives one of these errors. Others are not caused by the change.
    fn refuse_errors(&self, views: Vec<String>, codes: &[&str]) -> Result<(), DraftError> {
        for view in views {
            if let Some(cause) = self.uses_of(&*self.get(&view)?).err().filter(|error| codes.contains(&error.sqlstate))
            {
                return Err(DraftError::BreaksView { view, cause: cause.into() });
            }
        }
        Ok(())
    }
}
