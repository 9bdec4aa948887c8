//! CREATE, ALTER and DROP INDEX. The rows for a unique index are checked in `write/unique_index.rs`.

use daybook_auth::{Operation, Resource};
use daybook_command::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind, IndexPart, label_change};
use daybook_text::{is_temporary, sqlstate, stored_name};
use daybook_view::changelog_of;

use super::alter::skip_if;
use super::done;
use super::pending::Change;
use super::write::Work;
use crate::Answer;
use crate::define_error::refusal;
use crate::session::Session;
use crate::statement::TableAction;

const TAG: &str = "CREATE INDEX";
/// As in PostgreSQL.
const PARTS_MAX: usize = 32;

impl Session {
    /// `name` has no schema.
    pub(super) async fn create_index(
        &mut self,
        relation: &CatalogItem,
        name: Option<String>,
        index: IndexDefinition,
        if_not_exists: bool,
    ) -> Result<Answer, SqlError> {
        // Tools such as pandas create indexes on the tables that they write.
        let is_unstored = !relation.is_stored_table() || is_temporary(&relation.name);
        if relation.own_topic().is_some() && is_unstored && !index.is_unique() {
            let message = "a temporary table, or one without a primary key, has no other index";
            return skip_if(true, TAG, SqlError::unsupported(message));
        }

        let stored = match self.name_of_new_index(relation, name.as_deref(), &index) {
            Err(error) => return skip_if(if_not_exists && error.sqlstate == sqlstate::DUPLICATE_TABLE, TAG, error),
            Ok(stored) => stored,
        };
        if index.is_unique() {
            Box::pin(self.write(Work::AlterTable(&relation.name, &[TableAction::AddUnique { name, index }]))).await?;
        } else {
            let change = Change::CreateIndex { name: relation.name.clone(), index: stored, definition: index };
            self.change(change).await?.map_err(|error| refusal(&error))?;
        }
        Ok(done(TAG))
    }

    /// Sets or removes the option `members` of an index.
    pub(super) async fn place_index(
        &mut self,
        index: &str,
        label: Option<String>,
        if_exists: bool,
    ) -> Result<Answer, SqlError> {
        let name = match self.relation_of_index(index) {
            Ok(name) => name,
            Err(error) => return skip_if(if_exists, "ALTER INDEX", error),
        };
        self.privileges.authorize(Operation::Alter, Resource::view(&name))?;

        let definitions = self.definitions();
        if let Some(found) = definitions.get(&name).and_then(|relation| relation.indexes().remove(index)) {
            refuse_placed_unique(&IndexDefinition { label: label.clone(), ..found })?;
        }
        let change = label_change(&name, Some(definitions.split_name(index).1), label);
        self.change(Change::Annotate(vec![change])).await?.map_err(|error| refusal(&error))?;
        Ok(done("ALTER INDEX"))
    }

    /// The name of the table or the view that has `index`, if the user may see it.
    fn relation_of_index(&self, index: &str) -> Result<String, SqlError> {
        let is_visible = |view: &String| self.privileges.permits(Operation::Describe, Resource::view(view));
        let found = self.draft().view_of_index(index).filter(is_visible);
        found.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("index \"{index}\" does not exist")))
    }

    pub(super) async fn drop_index(&mut self, index: &str, if_exists: bool) -> Result<Answer, SqlError> {
        let name = match self.relation_of_index(index) {
            Ok(name) => name,
            Err(error) => return skip_if(if_exists, "DROP INDEX", error),
        };
        self.privileges.authorize(Operation::Alter, Resource::view(&name))?;

        let found = self.definitions().get(&name).and_then(|relation| relation.indexes().remove(index));
        if found.is_some_and(|found| found.kind == IndexKind::Constraint) {
            let message = format!("cannot drop index {index} because constraint {index} on table {name} requires it");
            return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("use ALTER TABLE … DROP CONSTRAINT"));
        }

        self.change(Change::DropIndex { name, index: index.to_owned() }).await?.map_err(|error| refusal(&error))?;
        Ok(done("DROP INDEX"))
    }

    /// The stored name of a new index. Without `written`, it is the one that PostgreSQL would choose. Fails if `relation`
    /// cannot have the index.
    pub(super) fn name_of_new_index(
        &self,
        relation: &CatalogItem,
        written: Option<&str>,
        index: &IndexDefinition,
    ) -> Result<String, SqlError> {
        self.check_indexable(relation, index)?;
        let draft = self.draft();
        let definitions = self.definitions();
        let (schema, relation_name) = definitions.split_name(&relation.name);

        let checks = relation.table().ok().filter(|_| index.kind == IndexKind::Constraint).map(|table| &table.checks);
        let is_taken = |name: &str| {
            let stored = stored_name(Some(schema), name);
            let is_of_key = stored.strip_suffix("_pkey").is_some_and(|keyed| keyed == relation.name);
            is_of_key
                || draft.view_of_index(&stored).is_some()
                || checks.into_iter().flatten().any(|check| check.name == name)
        };

        let suffix = if index.kind == IndexKind::Constraint { "key" } else { "idx" };
        let base = format!("{relation_name}_{}_{suffix}", Vec::from_iter(index.parts.iter().map(label)).join("_"));
        let mut defaults = [base.clone()].into_iter().chain((1_usize..).map(|number| format!("{base}{number}")));
        let name = written.map(str::to_owned).or_else(|| defaults.find(|name| !is_taken(name))).unwrap_or_default();

        if name.matches('.').count() > relation_name.matches('.').count() {
            return Err(SqlError::unsupported("the name of an index cannot contain a period")
                .with_hint("omit the schema; an index is always in the schema of its view"));
        }
        let stored = stored_name(Some(schema), &name);
        if is_taken(&name) {
            return Err(SqlError::new(sqlstate::DUPLICATE_TABLE, format!("index \"{stored}\" already exists")));
        }
        Ok(stored)
    }

    fn check_indexable(&self, relation: &CatalogItem, index: &IndexDefinition) -> Result<(), SqlError> {
        let kind = relation.kind;
        let name = &relation.name;
        refuse_placed_unique(index)?;
        if index.parts.len() > PARTS_MAX {
            let message = format!("an index can have at most {PARTS_MAX} columns");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if !index.is_unique() && (kind == DefinitionKind::MaterializedView || relation.is_stored_table()) {
            return Ok(());
        } else if !index.is_unique() {
            return Err(SqlError::unsupported(format!("the {kind} \"{name}\" cannot have an index"))
                .with_hint("a table with a key and a materialized view can have one; create such a view of its rows"));
        }

        let (cause, hint) = if is_temporary(name) {
            ("it is temporary", "use a PRIMARY KEY, or a permanent table")
        } else if !self.shared.has_own_topic(relation)
            || relation.own_topic().is_some_and(|topic| self.has_connector(topic))
        {
            (
                "SQL is not its only writer",
                "use a table that was created without FROM, and that no source, sink or view writes",
            )
        } else if !relation.table().is_ok_and(|table| table.replaces_by_key()) {
            ("it has no primary key", "create the table with a PRIMARY KEY")
        } else {
            return Ok(());
        };
        Err(SqlError::unsupported(format!("the {kind} \"{name}\" cannot have a unique index, because {cause}"))
            .with_hint(hint))
    }

    /// Whether a source, a sink or the changelog of a view writes to `topic`.
    fn has_connector(&self, topic: &str) -> bool {
        let definitions = self.definitions();
        let changelogs = definitions.all().filter_map(|view| changelog_of(view));
        changelogs.chain(definitions.sinks().cloned()).any(|sink| sink.written_topic() == Some(topic))
            || self.shared.shard.capturing_source(topic.to_owned()).is_some()
    }
}

fn refuse_placed_unique(index: &IndexDefinition) -> Result<(), SqlError> {
    if index.is_unique() && index.label.is_some() {
        return Err(SqlError::unsupported("a unique index cannot have the option members")
            .with_hint("every member that has the table needs the index to check writes; place the table instead"));
    }
    Ok(())
}

/// The name of a column or of the outermost function.
fn label(part: &IndexPart) -> String {
    match part {
        IndexPart::Column(name) => name.replace('.', "_"),
        IndexPart::Expression { expression } => {
            let function = String::from_iter(expression.chars().take_while(|c| c.is_alphanumeric() || *c == '_'));
            if function.is_empty() { "expr".to_owned() } else { function.to_lowercase() }
        }
    }
}
