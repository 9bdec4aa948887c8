//! Alters an existing table or view in a transaction: its columns, options and indexes, and `TRUNCATE`.
//!
//! A session collects such changes in a `Draft`, whose `definitions` are a private copy of the catalog, and proposes
//! them to the log at the commit. Each method here checks one kind of statement and records its change in that copy. It
//! also decides whether the materialized views that read the table must be built again.
//!
//! For example, `ALTER TABLE orders ADD coupon text` only stores a new text for `orders`. Its views keep their stored
//! rows, because each has a `Binding`, which records its inputs as they were when it was created. In contrast,
//! `TRUNCATE` of a table without a key cannot be expressed as changes of rows. So `truncate` adds the table to
//! `redefined`, and `update_valid_dependents` gives its views new states.
//!
//! Changes that no dependent has to follow, such as the option `retain` of a table, are recorded with `annotate`.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{DefinitionChange, DefinitionRefusal};
use daybook_handle::{Definition, DefinitionKind, SQL_ONLY_TOPIC_KEY};
use daybook_query::SqlError;
use daybook_sql_catalog::{
    BEFORE_CAPTURE_OPTION, Binding, CatalogItem, Commented, HISTORY_OPTION, IndexDefinition, IndexPart, MEMBERS_OPTION,
    ON_ERROR_OPTION, before_capture_change, check_label, conversion_change, history_change, index_change, indexes_of,
    label_change, label_of_index, on_error_change, skips_on_error,
};
use daybook_table::{TableDefinition, refuse_renamed_fields};
use daybook_text::{is_temporary, sqlstate};

use super::{Draft, DraftError};
use crate::relation::sink_relations::sink_of_outbox;
use crate::state::index::PlannedIndex;

/// Each index is updated with every change of its view.
const INDEXES_PER_VIEW_MAX: usize = 32;

/// The change that sets an option of the rows of `table`. `None` removes it.
pub fn table_option_change(
    table: &TableDefinition,
    option: &str,
    value: Option<String>,
) -> Result<DefinitionChange, SqlError> {
    match option {
        "retain" => crate::types::retain_option::Retain::change_of_table(table, value),
        HISTORY_OPTION => history_change(table, value),
        BEFORE_CAPTURE_OPTION => before_capture_change(table, value),
        MEMBERS_OPTION if is_temporary(&table.name) || !table.is_keyed() => {
            let message = format!("table \"{}\" has no stored rows, so it cannot have the option members", table.name);
            Err(SqlError::unsupported(message)
                .with_hint("only a permanent table with a key has them; place the views that read this one"))
        }
        MEMBERS_OPTION => {
            value.as_deref().map_or(Ok(()), check_label)?;
            Ok(label_change(&table.name, None, value))
        }
        ON_ERROR_OPTION => Ok(on_error_change(&table.name, skips_on_error(value.as_deref())?)),
        other => Err(SqlError::invalid_parameter(format!("tables have no option \"{other}\" that can be altered"))
            .with_hint(
                "they are retain, history, before_capture, members, on_error and append_only; set the configs of a topic with `daybook topic alter`",
            )),
    }
}

impl Draft {
    /// Adds a column to the table `name`. `column` is a column definition of `CREATE TABLE`. Existing views and
    /// policies do not see it.
    pub fn add_column(&mut self, name: &str, column: &str) -> Result<(), DraftError> {
        let old = self.prepare_kind(name, DefinitionKind::Table)?;
        if old.captured().is_some() {
            let error = SqlError::unsupported(format!("the columns of table \"{name}\" follow its source"));
            return Err(error.with_hint("add the column in the upstream database").into());
        }

        let (create, _) = old.create_table()?.with_column(column)?.split_unique()?;
        let text = old.text_with(create.text(), old.scope());
        let before = old.table()?;
        let mut after = create.definition;
        let added = after.columns.pop();
        // Without the new column and its checks, the table must equal the old one. Otherwise the text of the column has
        // changed something else, such as the primary key.
        after.checks.truncate(before.checks.len());
        if added.as_ref().is_none_or(|added| added.identity.is_some()) || after != *before {
            let error = SqlError::unsupported("a new column can be neither an identity column nor a part of the key");
            return Err(error
                .with_hint("copy the rows to a new table, or create a second table over the topic")
                .into());
        }
        if added.as_ref().is_some_and(|added| !added.nullable && added.missing_value.is_none()) {
            let error = SqlError::unsupported("a new column with NOT NULL needs a DEFAULT for the existing rows");
            return Err(error.with_hint("add a DEFAULT, or fill the column first and then use SET NOT NULL").into());
        }
        // The stored rows have lost the values of a dropped column, but the records still have them. So a member that
        // reads the records again would have other rows.
        let forgets_values = before.own_topic.is_some() && before.key_columns().is_some();
        if let Some(field) = added.as_ref().and_then(|added| before.dropped_field_of(added)).filter(|_| forgets_values)
        {
            let error = SqlError::unsupported(format!("a new column cannot read the dropped field \"{field}\""));
            return Err(error.with_hint("omit PATH, or read the field with a second table over the topic").into());
        }
        refuse_renamed_fields(before, added.as_slice(), self.views.shard())?;
        self.store(&old, text, old.uses.clone())
    }

    /// Gives a table other constraints or columns. The caller must check that no dependent uses a column that is dropped,
    /// or that gets another type.
    ///
    /// A materialized view reads the table as it was bound. If the table now takes its rows from other records, set
    /// `rebuilds_views`.
    pub fn alter_table(&mut self, name: &str, statement: &str, rebuilds_views: bool) -> Result<(), DraftError> {
        let old = self.prepare_kind(name, DefinitionKind::Table)?;
        let new = CatalogItem::new(Definition { text: old.text_with(statement, old.scope()), ..old.stored().clone() });
        let mut uses = self.definitions.functions_of(new.table()?);
        uses.retain(|function| old.uses.contains(function));
        self.store(&old, new.text.clone(), uses)?;

        self.redefined.extend(rebuilds_views.then(|| name.to_owned()));
        self.update_valid_dependents()
    }

    /// Call it after an append-only table has been made to skip other records. If that `removes_rows`, its views get new
    /// states. A sink that appends keeps its own: it has stopped before each value that it could not read, and cannot
    /// take back what it has delivered.
    pub fn skip_records(&mut self, name: &str, removes_rows: bool) -> Result<(), DraftError> {
        // The new version of the table makes its sinks start again.
        let table = self.prepare_kind(name, DefinitionKind::Table)?;
        self.mark_as_altered(&table)?;
        self.redefined.extend(removes_rows.then(|| name.to_owned()));

        let definitions = Arc::clone(&self.definitions);
        let appends = |user: &CatalogItem| {
            user.kind == DefinitionKind::Sink || sink_of_outbox(&user.name, &definitions).is_some()
        };
        match self.update_dependents_except(&|user, used| used == name && appends(user)) {
            Err(DraftError::BreaksView { .. }) => Ok(()),
            other => other,
        }
    }

    /// Gives the views of a table without a key new states, because its topic cannot express the removal of a row.
    pub fn truncate(&mut self, name: &str) -> Result<(), DraftError> {
        let table = self.prepare_kind(name, DefinitionKind::Table)?;
        self.redefined.insert(table.name.clone());

        // With this change, a view that is created before the commit is a conflict.
        self.mark_as_altered(&table)?;
        self.update_valid_dependents()
    }

    /// Gives an append-only table the envelope `CHANGES`, with which a record can also update or remove a row. Its
    /// materialized views get new states, which can lose rows.
    pub fn allow_removals(&mut self, name: &str) -> Result<(), DraftError> {
        // Another session can have converted it since the caller has looked.
        if self.get(name)?.is_stored_table() {
            return Ok(());
        }

        let table = self.prepare_kind(name, DefinitionKind::Table)?.create_table()?.with_removals()?;
        if !is_temporary(name) {
            self.annotate(conversion_change(name))?;
        }

        let old = self.get(name)?;
        self.store(&old, old.text_with(table.text(), old.scope()), old.uses.clone())?;
        self.redefined.insert(name.to_owned());
        self.update_dependents()
    }

    /// Changes options of a materialized view or a table. `None` removes one.
    pub fn set_options(&mut self, name: &str, options: &BTreeMap<String, Option<String>>) -> Result<(), DraftError> {
        let found = self.get(name)?;
        if found.kind == DefinitionKind::Table {
            for (option, value) in options {
                self.annotate(table_option_change(found.table()?, option, value.clone())?)?;
            }
            // The views that join its versions get other rows.
            let has_other_versions = self.get(name)?.table()?.first_copy != found.table()?.first_copy;
            return if has_other_versions { self.skip_records(name, true) } else { Ok(()) };
        }

        let old = self.prepare_kind(name, DefinitionKind::MaterializedView)?;
        if let Some(option) = ["time_zone", "recursion_limit"].into_iter().find(|name| options.contains_key(*name)) {
            let error = SqlError::unsupported(format!(
                "the option {option} cannot be altered, because the result depends on it"
            ));
            return Err(error.with_hint("use CREATE OR REPLACE MATERIALIZED VIEW, which builds the view again").into());
        }

        let create = old.view()?.with_options(options)?;

        self.views.checker().check_options(&create, &*self.planner().shape_of(name, false)?, &self.definitions)?;
        self.store(&old, Binding::of(&old).text(&old.text_with(create.text(), old.scope())), old.uses.clone())
    }

    /// Adds the index `name`. `relation` is a materialized view, or a table with keys. For a unique index, the caller
    /// must check the rows.
    pub fn create_index(&mut self, relation: &str, name: &str, index: &IndexDefinition) -> Result<(), DraftError> {
        let table = Some(self.get(relation)?).filter(|found| found.is_stored_table());
        let (old, schema, has_key) = match table {
            Some(table) => {
                (Arc::clone(&table), Arc::clone(table.relation()?.schema()), !table.table()?.primary_key.is_empty())
            }
            None => {
                let view = self.prepare_kind(relation, DefinitionKind::MaterializedView)?;
                let shape = self.planner().shape_of(relation, false)?;
                (view, Arc::clone(&shape.schema), shape.key.is_some())
            }
        };

        let kind = if old.is_stored_table() { "table" } else { "view" };
        if let Some(unknown) =
            index.parts.iter().filter_map(IndexPart::column).find(|column| schema.index_of(column).is_err())
        {
            let message = format!("{kind} \"{relation}\" has no column \"{unknown}\"");
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).into());
        }
        if old.indexes().len() >= INDEXES_PER_VIEW_MAX {
            let message = format!("a {kind} can have at most {INDEXES_PER_VIEW_MAX} indexes; drop one first");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).into());
        }

        if PlannedIndex::new(&schema, &index.parts)?.has_graph() && !has_key {
            let error = SqlError::unsupported(format!("{kind} \"{relation}\" has no key, which an hnsw index needs"));
            return Err(error.with_hint("index a table with a primary key, and join it in the query").into());
        }
        self.set_index(&old, name, Some(index))
    }

    /// Removes the index `name` from a materialized view or a table.
    pub fn drop_index(&mut self, relation: &str, name: &str) -> Result<(), DraftError> {
        let table = Some(self.get(relation)?).filter(|found| found.is_stored_table());
        let old = table.map_or_else(|| self.prepare_kind(relation, DefinitionKind::MaterializedView), Ok)?;

        self.set_index(&old, name, None)?;
        self.remove_comment(&old, Commented::Index(self.definitions.split_name(name).1))
    }

    fn set_index(&mut self, old: &CatalogItem, name: &str, index: Option<&IndexDefinition>) -> Result<(), DraftError> {
        // The label is the option `members`: only the members of the cluster with that label keep the index.
        let label = index.and_then(|index| index.label.clone());
        let short_name = self.definitions.split_name(name).1.to_owned();
        if label.as_deref() != label_of_index(old, &short_name) {
            self.annotate(label_change(&old.name, Some(&short_name), label))?;
        }

        if old.is_stored_table() {
            let changes_unique = index.or(old.indexes().get(name)).is_some_and(IndexDefinition::is_unique);
            self.annotate(index_change(old, &short_name, index))?;
            return if changes_unique { self.note_unique_change(&old.name) } else { Ok(()) };
        }

        assert!(index.is_none_or(|index| !index.is_unique()), "a view cannot refuse a row");
        let mut binding = Binding { indexes: old.index_parts(), ..Binding::of(old) };
        binding.indexes.remove(name);
        binding.indexes.extend(index.map(|index| (name.to_owned(), index.parts.clone())));
        self.store(old, binding.text(old.text_without_binding()), old.uses.clone())
    }

    /// Only SQL may write a table with a unique index. The table also gets a new version, so that concurrent writes, which
    /// were checked against the earlier indexes, fail.
    fn note_unique_change(&mut self, name: &str) -> Result<(), DraftError> {
        let table = self.prepare_kind(name, DefinitionKind::Table)?;
        let topic = &table.table()?.topic;
        let key = SQL_ONLY_TOPIC_KEY.to_owned();
        let value = indexes_of(&table).any(|(_, index)| index.is_unique()).then(|| topic.clone());

        self.mark_as_altered(&table)?;
        self.annotate(DefinitionChange::SetProperty { name: name.to_owned(), key, value, must_exist: Vec::new() })
    }

    /// Removes the comment on a part that `definition` no longer has, so that a later part with the same name does not
    /// get it.
    pub fn remove_comment(&mut self, definition: &CatalogItem, part: Commented<'_>) -> Result<(), DraftError> {
        part.removals(definition).into_iter().try_for_each(|change| self.annotate(change))
    }

    /// The view or the table that has an index with this name. Replacements that are being built, which have a
    /// `future_name`, are ignored.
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
}
