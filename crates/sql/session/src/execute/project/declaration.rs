//! What each statement of a project declares, and the order in which the statements run. A *project* is a folder of
//! `CREATE` statements that `daybook apply` deploys.
//!
//! The files of a project can have their statements in any order. Each statement gets a [`Rank`] by its kind. Within the ranks
//! of tables and queries, it also follows the definitions that it names.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_statements::sink::{ConnectionAction, SinkAction, SinkStatement};
use daybook_connector_statements::source::SourceStatement;
use daybook_handle::{DefinitionKind, connection_name, policy_name};
use daybook_query::{CreateFunction, RoleName, SqlError, relation_names};
use daybook_sql_catalog::{IndexDefinition, IndexKind, SqlCatalog};
use daybook_statement::{
    Alter, AlterAction, CommentTarget, GrantTarget, Kind, OwnerStatement, PolicyAction, Project, RoleStatement,
    Statement, TableAction, TableForm,
};
use daybook_table::CreateTable;
use daybook_text::{is_temporary, quote_identifier, sqlstate, words_of, written_name};

/// One statement of a project.
#[derive(Clone)]
pub(crate) struct Declaration {
    pub statement: Statement,
    pub subject: Subject,
    pub rank: Rank,
}

#[derive(Clone)]
pub(crate) enum Subject {
    Role(String),
    Topic(String),
    /// The statement creates a definition, which has this stored name and this kind as users see it.
    Definition {
        kind: DefinitionKind,
        name: String,
    },
    /// The statement creates an index. Its name has no schema.
    Index {
        relation: String,
        name: Option<String>,
        index: IndexDefinition,
    },
    /// A grant, a comment, an owner, an option of a table, or the switch of row security.
    Annotation,
}

/// The order of the kinds of statements.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Role,
    Topic,
    Schema,
    Connection,
    Source,
    /// A table that a source fills: `CREATE TABLE … FROM SOURCE`.
    CapturedTable,
    /// Tables, and the functions that tables call.
    Table,
    /// Functions and views. This and the later ranks take effect at one LSN.
    Query,
    /// Indexes, the options of tables, and the switch of row security.
    Index,
    Policy,
    Sink,
    Annotation,
    /// An owner needs its grants.
    Owner,
}

/// The statements of `project` in the order in which they run. Fails if one cannot be a part of a project.
pub(crate) fn declarations(project: &Project, definitions: &SqlCatalog) -> Result<Vec<Declaration>, SqlError> {
    let mut all = Vec::new();
    for statement in &project.statements {
        let at_statement = |error: SqlError| located(error, statement);
        if !project.has_connectors && concerns_connector(&statement.kind) {
            continue;
        }
        let declaration = Declaration::of(statement.clone()).map_err(at_statement)?;
        all.extend(parts_of_table(&declaration, definitions).map_err(at_statement)?);
        all.push(declaration);
    }
    all.sort_by_key(|declaration| declaration.rank);

    let mut by_name = BTreeMap::new();
    for (at, declaration) in all.iter().enumerate() {
        if let Some(name) = declaration.name().filter(|name| by_name.insert(*name, at).is_some()) {
            let message = format!("the project declares \"{}\" twice", name.trim_end_matches('.'));
            let error = SqlError::new(sqlstate::DUPLICATE_OBJECT, message).with_hint("remove one of the statements");
            return Err(located(error, &declaration.statement));
        }
    }
    Ok(inputs_first(&all, &by_name))
}

/// Gives an error of `statement` its position in the text of the project.
pub(crate) fn located(error: SqlError, statement: &Statement) -> SqlError {
    let position = error.position.filter(|position| *position <= statement.text.chars().count() + 1);
    SqlError { position: Some(position.unwrap_or(1) + statement.offset), ..error }
}

/// Parses a statement that we generate for a project, such as the `ALTER TABLE` for a unique constraint. Its errors are
/// reported at the statement `origin`.
pub(crate) fn implied(text: &str, origin: Option<&Statement>) -> Result<Statement, SqlError> {
    let mut parsed = Statement::split(text, &[]).map_err(|error| SqlError { position: None, ..error })?;
    Ok(Statement { offset: origin.map_or(0, |origin| origin.offset), ..parsed.remove(0) })
}

impl Declaration {
    /// The stored name of its definition.
    pub fn name(&self) -> Option<&str> {
        if let Subject::Definition { name, .. } = &self.subject { Some(name) } else { None }
    }

    fn of(statement: Statement) -> Result<Self, SqlError> {
        use DefinitionKind::{Connection, Function, MaterializedView, Policy, Schema, Sink, Source, Table, View};
        let defines = |rank, kind, name: &str| (rank, Subject::Definition { kind, name: name.to_owned() });

        let (rank, subject) = match &*statement.kind {
            Kind::Role(RoleStatement::Create { name: RoleName::Named(name), .. }) => {
                (Rank::Role, Subject::Role(name.clone()))
            }
            Kind::CreateTopic(topic) => (Rank::Topic, Subject::Topic(topic.name.clone())),
            Kind::CreateSchema { name: Some(name), .. } => defines(Rank::Schema, Schema, &format!("{name}.")),
            Kind::Connection(connection) if matches!(connection.action, ConnectionAction::Create { .. }) => {
                defines(Rank::Connection, Connection, &connection_name(&connection.name))
            }
            Kind::Source(SourceStatement::Create { definition, .. }) => defines(Rank::Source, Source, &definition.name),
            Kind::TableOfSource(table) => defines(Rank::CapturedTable, Table, &table.name),
            Kind::CreateTable(table) if matches!(table.form, TableForm::OwnTopic | TableForm::OverTopic) => {
                defines(Rank::Table, Table, &table.name)
            }
            Kind::CreateFunction(function) => {
                defines(Rank::Query, Function, &CreateFunction::definition_name(&function.name))
            }
            Kind::CreateView(view) => {
                defines(Rank::Query, if view.materialized { MaterializedView } else { View }, &view.name)
            }
            Kind::Sink(SinkStatement { name, action: SinkAction::Create { .. } }) => defines(Rank::Sink, Sink, name),
            Kind::Policy(policy) => match &policy.action {
                PolicyAction::Create(create) => {
                    defines(Rank::Policy, Policy, &policy_name(&policy.relation.stored(), &create.name))
                }
                PolicyAction::Switch(_) => (Rank::Index, Subject::Annotation),
                _ => return Err(not_a_declaration(&statement)),
            },
            Kind::Alter(alter) => subject_of_alter(alter).ok_or_else(|| not_a_declaration(&statement))?,
            Kind::Comment(_) => (Rank::Annotation, Subject::Annotation),
            Kind::Grant(grant) if !grant.revokes => match &grant.target {
                GrantTarget::Objects(objects) if objects.operations.is_empty() => {
                    (Rank::Annotation, Subject::Annotation)
                }
                _ => return Err(not_a_declaration(&statement)),
            },
            Kind::Owner(OwnerStatement::Alter(_)) => (Rank::Owner, Subject::Annotation),
            _ => return Err(not_a_declaration(&statement)),
        };

        let declaration = Self { statement, subject, rank };
        if declaration.name().is_some_and(is_temporary) {
            return Err(not_a_declaration(&declaration.statement));
        }
        Ok(declaration)
    }

    /// The indexes of the `declared` definitions that it can refer to. A *stored name* is `orders` in the schema
    /// `public`, and `sales.orders` elsewhere. That of a function ends in `()`. Only the relations of a view are known
    /// exactly before it is planned.
    fn mentions(&self, declared: &BTreeMap<&str, usize>) -> Vec<usize> {
        let (relations, has_any_relation) = match &*self.statement.kind {
            Kind::CreateView(view) => (view.select.tree().map(relation_names).unwrap_or_default(), false),
            Kind::CreateFunction(_) => (Vec::new(), true),
            Kind::CreateTable(_) => (Vec::new(), false),
            _ => return Vec::new(),
        };

        // The body of a function can be a string, which is one token. So its text is also split into words.
        let text = self.statement.text.to_lowercase();
        let mut words = words_of(&self.statement.text);
        if has_any_relation {
            words.extend(text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').map(str::to_owned));
        }

        let is_mentioned = |name: &str| {
            let function = name.strip_suffix("()");
            let word = function.unwrap_or(name).rsplit('.').next().unwrap_or_default();
            relations.iter().any(|relation| relation == name)
                || (has_any_relation || function.is_some()) && words.contains(word)
        };
        declared.iter().filter(|(name, _)| is_mentioned(name)).map(|(_, at)| *at).collect()
    }
}

fn subject_of_alter(alter: &Alter) -> Option<(Rank, Subject)> {
    let index = |name: &Option<String>, index: &IndexDefinition| {
        (Rank::Index, Subject::Index { relation: alter.name.clone(), name: name.clone(), index: index.clone() })
    };
    match &alter.action {
        AlterAction::CreateIndex { index: name, definition, .. } => Some(index(name, definition)),
        AlterAction::Table(actions) => match &actions[..] {
            [TableAction::AddUnique { name, index: definition }] => Some(index(name, definition)),
            _ => None,
        },
        // The options of a view are a part of its statement.
        AlterAction::SetOptions(options) if alter.kind.is_none() && options.values().all(Option::is_some) => {
            Some((Rank::Index, Subject::Annotation))
        }
        _ => None,
    }
}

/// Makes an `ALTER TABLE` for each unique constraint and each row option in `CREATE TABLE`. The catalog stores these
/// apart from the statement of the table, so they are deployed like separate statements.
fn parts_of_table(table: &Declaration, definitions: &SqlCatalog) -> Result<Vec<Declaration>, SqlError> {
    let (Kind::CreateTable(_), Some(name)) = (&*table.statement.kind, table.name()) else { return Ok(Vec::new()) };
    let (statement, constraints) = CreateTable::parse(&table.statement.text)?.split_unique()?;
    let (_, options) = statement.split_row_options()?;

    let mut actions = Vec::new();
    for constraint in constraints {
        let name = constraint.name.map(|name| format!("CONSTRAINT {} ", quote_identifier(&name)));
        let columns = IndexDefinition::of_columns(&constraint.columns, IndexKind::Constraint).parts;
        let columns = Vec::from_iter(columns.iter().map(daybook_sql_catalog::IndexPart::sql)).join(", ");
        actions.push(format!("ADD {}UNIQUE ({columns})", name.unwrap_or_default()));
    }
    actions.extend(options.iter().map(|(option, value)| format!("SET ({option} = '{}')", value.replace('\'', "''"))));

    let name = written_name(name.split_once('.').unwrap_or(definitions.split_name(name)));
    let declare = |action| Declaration::of(implied(&format!("ALTER TABLE {name} {action}"), Some(&table.statement))?);
    actions.iter().map(declare).collect()
}

/// Puts each definition after those that it mentions. `all` must be sorted by rank. A definition that is moved ahead
/// takes the rank of the one that needs it, so a function that a table calls is created together with the tables.
fn inputs_first(all: &[Declaration], by_name: &BTreeMap<&str, usize>) -> Vec<Declaration> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    for (first, Declaration { rank, .. }) in all.iter().enumerate() {
        // This is a depth-first search. Each declaration is on the stack twice: with `false` to push its inputs, and
        // with `true` to emit it after them.
        let mut ahead = vec![(first, false)];
        while let Some((at, has_inputs)) = ahead.pop() {
            if has_inputs {
                ordered.push(Declaration { rank: *rank, ..all[at].clone() });
            } else if seen.insert(at) {
                // `mentions` only compares words, so it can find a view by chance in a function that a table calls. No
                // table needs a view, so relations are moved ahead only for views and functions of the rank `Query`.
                let is_needed = |input: &usize| match &all[*input].subject {
                    Subject::Definition { kind: DefinitionKind::Function, .. } => true,
                    Subject::Definition { kind, .. } => kind.is_relation() && *rank == Rank::Query,
                    _ => false,
                };
                ahead.push((at, true));
                ahead.extend(all[at].mentions(by_name).into_iter().filter(is_needed).map(|input| (input, false)));
            }
        }
    }
    ordered
}

fn concerns_connector(kind: &Kind) -> bool {
    let is_connector =
        |kind| matches!(kind, DefinitionKind::Connection | DefinitionKind::Source | DefinitionKind::Sink);
    match kind {
        Kind::Connection(_) | Kind::Source(_) | Kind::TableOfSource(_) | Kind::Sink(_) => true,
        Kind::Comment(comment) => matches!(comment.target, CommentTarget::Definition(kind) if is_connector(kind)),
        Kind::Owner(OwnerStatement::Alter(alter)) => is_connector(alter.kind),
        Kind::Grant(grant) => matches!(&grant.target, GrantTarget::Objects(objects)
            if Some(objects.class) == daybook_statement::ObjectClass::of(DefinitionKind::Connection)),
        _ => false,
    }
}

fn not_a_declaration(statement: &Statement) -> SqlError {
    SqlError::unsupported(format!("a project cannot contain this {} statement", statement.verb()))
        .with_detail("a project declares definitions with their indexes, policies, comments, privileges and owners")
        .with_hint("to change or drop a definition, edit or remove its CREATE statement; run other statements by hand")
}
