//! Executes `CREATE`, `ALTER` and `DROP INDEX`. An index is stored with the definition of its table or view, so each
//! statement becomes a change of that definition, and the index is built in the background. For a unique index,
//! `write/unique_index.rs` first checks the existing rows.

pub(crate) mod check;

use daybook_auth::{Operation, Resource};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind, IndexPart, label_change};
use daybook_statement::TableAction;
use daybook_text::{is_temporary, sqlstate};

use self::check::name_of_new_index;
use super::alter::skip_if;
use super::pending::change_definition;
use super::write::{Work, execute_write};
use crate::context::define_error::refusal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::current_draft;
use crate::execute::session_state::SessionState;

const TAG: &str = "CREATE INDEX";
/// The most columns and expressions of one index, as in PostgreSQL.
const PARTS_MAX: usize = 32;

/// `name` has no schema.
pub(super) async fn create_index(
    session: &mut SessionState,
    relation: &CatalogItem,
    name: Option<String>,
    index: IndexDefinition,
    if_not_exists: bool,
) -> Result<Answer, SqlError> {
    // Tools such as pandas create indexes on the tables that they write. They must not fail, so an index that such a
    // table cannot have is skipped with a notice.
    let is_unstored = !relation.is_stored_table() || is_temporary(&relation.name);
    if relation.own_topic().is_some() && is_unstored && !index.is_unique() {
        let message = "a temporary table, or one without a primary key, has no other index";
        return skip_if(true, TAG, SqlError::unsupported(message));
    }

    let stored = match name_of_new_index(session, relation, name.as_deref(), &index) {
        Err(error) => return skip_if(if_not_exists && error.sqlstate == sqlstate::DUPLICATE_TABLE, TAG, error),
        Ok(stored) => stored,
    };
    if index.is_unique() {
        Box::pin(execute_write(session, Work::AlterTable(&relation.name, &[TableAction::AddUnique { name, index }])))
            .await?;
    } else {
        let change = Change::CreateIndex { name: relation.name.clone(), index: stored, definition: index };
        change_definition(session, change).await?.map_err(|error| refusal(&error))?;
    }
    Ok(done(TAG))
}

/// Sets or removes the option `members` of an index. Its value is a label that the operator gives to members of the
/// cluster. Only the members with that label then build the index.
pub(crate) async fn place_index(
    session: &mut SessionState,
    index: &str,
    label: Option<String>,
    if_exists: bool,
) -> Result<Answer, SqlError> {
    let name = match relation_of_index(session, index) {
        Ok(name) => name,
        Err(error) => return skip_if(if_exists, "ALTER INDEX", error),
    };
    session.privileges.authorize(Operation::Alter, Resource::view(&name))?;

    let definitions = session.definitions();
    if let Some(found) = definitions.get(&name).and_then(|relation| relation.indexes().remove(index)) {
        refuse_placed_unique(&IndexDefinition { label: label.clone(), ..found })?;
    }
    let change = label_change(&name, Some(definitions.split_name(index).1), label);
    change_definition(session, Change::Annotate(vec![change])).await?.map_err(|error| refusal(&error))?;
    Ok(done("ALTER INDEX"))
}

/// The name of the table or the view that has `index`, if the user may see it.
fn relation_of_index(session: &SessionState, index: &str) -> Result<String, SqlError> {
    let is_visible = |view: &String| session.privileges.permits(Operation::Describe, Resource::view(view));
    let found = current_draft(session).view_of_index(index).filter(is_visible);
    found.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("index \"{index}\" does not exist")))
}

pub(crate) async fn drop_index(session: &mut SessionState, index: &str, if_exists: bool) -> Result<Answer, SqlError> {
    let name = match relation_of_index(session, index) {
        Ok(name) => name,
        Err(error) => return skip_if(if_exists, "DROP INDEX", error),
    };
    session.privileges.authorize(Operation::Alter, Resource::view(&name))?;

    let found = session.definitions().get(&name).and_then(|relation| relation.indexes().remove(index));
    if found.is_some_and(|found| found.kind == IndexKind::Constraint) {
        let message = format!("cannot drop index {index} because constraint {index} on table {name} requires it");
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint("use ALTER TABLE … DROP CONSTRAINT"));
    }

    change_definition(session, Change::DropIndex { name, index: index.to_owned() })
        .await?
        .map_err(|error| refusal(&error))?;
    Ok(done("DROP INDEX"))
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
        IndexPart::Searched { searched, .. } => label(searched),
    }
}
