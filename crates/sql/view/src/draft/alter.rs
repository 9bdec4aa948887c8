//! The changes that keep the state of every view: new names, added columns, options and indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{DefinitionChange, DefinitionRefusal};
use daybook_query::{SqlError, StoredQuery};
use daybook_relation::refuse_renamed_fields;
use daybook_shards::{Definition, DefinitionKind};
use daybook_sql_catalog::{Binding, CatalogItem, Commented};
use daybook_text::{NewNames, sqlstate, stored_name};

use super::{Draft, DraftError};

/// Each index is updated with every change of its view.
const INDEXES_PER_VIEW_MAX: usize = 32;

impl Draft {
    pub fn rename(&mut self, name: &str, to: &str) -> Result<(), DraftError> {
        let old = self.prepare(name)?;
        self.apply(DefinitionChange::Rename { name: name.to_owned(), to: to.to_owned() })?;

        if let Some(mut table) = old.captured().cloned() {
            // A captured table must keep its version, which is derived from the LSN of its last change.
            table.extends.get_or_insert(old.altered.0);
            self.store(&*self.get(to)?, old.text_with(&table.text(to), old.scope()), vec![])?;
        } else if old.kind == DefinitionKind::Table {
            let table = old.create_table()?.with_name(self.definitions.split_name(to))?;
            self.store(&*self.get(to)?, old.text_with(table.text(), old.scope()), vec![])?;
        } else if old.uses.iter().all(|used| self.definitions.get(used).is_some()) {
            self.store_view(&*self.get(to)?, &NewNames::new())?;
        }

        self.vacated.values_mut().filter(|current| *current == name).for_each(|current| to.clone_into(current));
        self.vacated.insert(name.to_owned(), to.to_owned());
        if self.redefined.remove(name) {
            self.redefined.insert(to.to_owned());
        }
        self.occupy(to)
    }

    /// The definitions of the log that the draft has renamed, each with its name there and its new name.
    pub fn renamed(&self) -> Vec<(String, String)> {
        if !self.changes().any(|change| matches!(change, DefinitionChange::Rename { .. })) {
            return Vec::new();
        }
        let names = self.names_in_log().into_iter().map(|(name, in_log)| (in_log, name));
        names.filter(|(in_log, name)| in_log != name && self.definitions.get(name).is_some()).collect()
    }

    /// Lets the views and sinks that use a vacated name refer to the renamed relation.
    pub(super) fn follow_renames(&mut self) -> Result<(), DraftError> {
        let vacated = std::mem::take(&mut self.vacated);
        let new_name = |(former, name): (&String, &String)| {
            let (schema, name) = self.definitions.split_name(name);
            (former.clone(), (schema.to_owned(), name.to_owned()))
        };
        let new_names: NewNames = vacated.iter().map(new_name).collect();

        let mut users = Vec::new();
        for found in self.definitions.inputs_first().into_iter().filter(|found| found.future_name().is_none()) {
            let is_user = found.uses.iter().any(|used| new_names.contains_key(used));
            // A view can have been renamed while one of its inputs had no name.
            let is_changed = self.base.get(&found.name) != Some(&found);
            match found.kind {
                DefinitionKind::View | DefinitionKind::MaterializedView if is_user || is_changed => {
                    self.store_view(&found, &new_names)?;
                }
                DefinitionKind::Sink if is_user => self.store_sink(&found, &new_names)?,
                _ => continue,
            }
            users.extend(is_user.then(|| found.name.clone()));
        }

        for name in vacated.keys() {
            self.definitions.check_vacated(name)?;
        }
        users.into_iter().try_for_each(|user| self.refuse_lost_names(user))
    }

    /// Stores a view with its own current name, and with a scope that has the new names of its inputs.
    fn store_view(&mut self, view: &CatalogItem, new_names: &NewNames) -> Result<(), DraftError> {
        let create = view.view()?.with_name(self.definitions.split_name(&view.name))?;
        let scope = create.select.scope_after(new_names)?;
        let keeps_scope = scope.is_empty() || self.views.stores_attributes();
        let create = create.with_scope(scope);
        let create = if keeps_scope { create } else { create.spelled()? };

        let mut text = view.text_with(create.text(), create.select.scope());
        if view.kind == DefinitionKind::MaterializedView {
            let mut binding = Binding::of(view);
            binding.inputs.values_mut().for_each(|input| input.name = current_name(&input.name, new_names));
            text = binding.text(&text);
        }
        self.store(view, text, view.uses.iter().map(|used| current_name(used, new_names)).collect())
    }

    /// Fails if the query of `user` has a former name in a place where it cannot stand for the relation, as in
    /// `public.orders.id`. The query as it is shown must remain valid too, because users run it to create the view again.
    fn refuse_lost_names(&self, user: String) -> Result<(), DraftError> {
        let Some(query) = self.get(&user)?.query()? else { return Ok(()) };
        let planner = self.planner();
        let error_of = |query: &StoredQuery| query.tree().and_then(|tree| planner.uses_of(tree)).err();

        let error = error_of(&query);
        let shown_error = if query.scope().is_empty() { error.clone() } else { error_of(&query.spelled()) };
        let is_about_name =
            |error: &SqlError| matches!(error.sqlstate, sqlstate::UNDEFINED_TABLE | sqlstate::UNDEFINED_COLUMN);

        // An error that both forms have, and that is not about a name, was not caused by the rename.
        let cause =
            error.filter(|error| is_about_name(error) || shown_error.is_none()).or(shown_error.filter(is_about_name));
        cause.map_or(Ok(()), |cause| Err(DraftError::BreaksView { view: user, cause: cause.into() }))
    }

    /// `column` is a column definition of `CREATE TABLE`. Existing materialized views do not see it.
    pub fn add_column(&mut self, name: &str, column: &str) -> Result<(), DraftError> {
        let old = self.prepare_kind(name, DefinitionKind::Table)?;
        if old.captured().is_some() {
            let error = SqlError::unsupported(format!("the columns of table \"{name}\" follow its source"));
            return Err(error.with_hint("add the column in the upstream database").into());
        }

        let create = old.create_table()?.with_column(column)?;
        let text = old.text_with(create.text(), old.scope());
        let (before, mut after) = (old.table()?, create.definition);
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

        let create = old.view()?.with_options(options)?;

        self.views.check_options(&create, &*self.planner().shape_of(name, false)?, &self.definitions)?;
        self.store(&old, Binding::of(&old).text(&old.text_with(create.text(), old.scope())), old.uses.clone())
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
        self.store(&old, binding.text(old.text_without_binding()), old.uses.clone())
    }

    pub fn drop_index(&mut self, view: &str, name: &str) -> Result<(), DraftError> {
        let old = self.prepare_kind(view, DefinitionKind::MaterializedView)?;
        let mut binding = Binding::of(&old);

        binding.indexes.remove(name);
        self.store(&old, binding.text(old.text_without_binding()), old.uses.clone())?;
        self.remove_comment(&old, Commented::Index(self.definitions.split_name(name).1))
    }

    /// For a part that `definition` no longer has. A later part with the same name must not get its comment.
    pub fn remove_comment(&mut self, definition: &CatalogItem, part: Commented<'_>) -> Result<(), DraftError> {
        if part.comment_in(definition).is_some() { self.annotate(part.change(&definition.name, None)) } else { Ok(()) }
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

/// The stored name that the relation `name` has now.
pub(super) fn current_name(name: &str, new_names: &NewNames) -> String {
    new_names.get(name).map_or_else(|| name.to_owned(), |(schema, name)| stored_name(Some(schema), name))
}
