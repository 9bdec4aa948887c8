//! The syntax of GRANT and REVOKE.

use daybook_auth::{Operation, PatternType, Resource, ResourceType};
use daybook_query::{CreateFunction, SqlError};
use daybook_text::{PUBLIC, QualifiedName, Token, TokenCursor, sqlstate};

const TYPES: &[(&[&str], ResourceType)] = &[
    (&["TABLE"], ResourceType::View),
    (&["VIEW"], ResourceType::View),
    (&["MATERIALIZED", "VIEW"], ResourceType::View),
    (&["TOPIC"], ResourceType::Topic),
    (&["SINK"], ResourceType::Sink),
    (&["SECRET"], ResourceType::Secret),
    (&["GROUP"], ResourceType::Group),
    (&["CATEGORY"], ResourceType::Category),
    (&["SUBJECT"], ResourceType::Subject),
    (&["TRANSACTIONAL", "ID"], ResourceType::TransactionalId),
];

#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub revokes: bool,
    pub operations: Vec<Operation>,
    pub resource_type: ResourceType,
    pub pattern: PatternType,
    /// `None` means the tables and views that exist in `schemas`.
    pub names: Option<Vec<String>>,
    /// The same as `names`, if those depend on the search path.
    pub written_names: Vec<QualifiedName>,
    pub has_functions: bool,
    pub schemas: Vec<String>,
    /// `*` is PUBLIC.
    pub users: Vec<String>,
}

impl Grant {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let revokes = !words.accept(&["GRANT"]) && words.accept(&["REVOKE"]);
        let mut privileges = list(&mut words, |words| words.identifier())?;
        words.accept(&["PRIVILEGES"]);
        words.expect("ON")?;
        let (mut schemas, mut written_names) = (Vec::new(), Vec::new());
        let has_functions = words.sees(&["FUNCTION"]);
        let (resource_type, pattern, names) = if words.accept(&["CLUSTER"]) {
            (ResourceType::Cluster, PatternType::Literal, Some(vec![Resource::CLUSTER.name.to_owned()]))
        } else if words.accept(&["FUNCTION"]) {
            written_names = list(&mut words, CreateFunction::parse_reference)?;
            (ResourceType::View, PatternType::Literal, Some(written_names.iter().map(QualifiedName::stored).collect()))
        } else if words.accept(&["ALL", "TABLES"]) {
            words.expect_all(&["IN", "SCHEMA"])?;
            schemas = list(&mut words, |words| words.identifier())?;
            (ResourceType::View, PatternType::Literal, None)
        } else if words.accept(&["SCHEMA"]) {
            schemas = list(&mut words, |words| words.identifier())?;
            privileges = on_schemas(&privileges, &schemas, revokes)?;
            (
                ResourceType::View,
                PatternType::Prefixed,
                Some(schemas.iter().map(|schema| format!("{schema}.")).collect()),
            )
        } else {
            let named = TYPES.iter().find(|(keywords, _)| {
                // A table can have one of these words as its name.
                !["TO", "FROM"].iter().any(|next| words.sees(&[keywords[0], next])) && words.accept(keywords)
            });
            let pattern = if words.accept(&["PREFIX"]) { PatternType::Prefixed } else { PatternType::Literal };
            let resource_type = named.map_or(ResourceType::View, |(_, resource_type)| *resource_type);
            let written = list(&mut words, |words| match words.peek_string() {
                Some(_) => words.string().map(QualifiedName::exact),
                None if resource_type == ResourceType::View => words.name(),
                None => words.dotted().map(QualifiedName::exact),
            })?;
            let names = written.iter().map(QualifiedName::stored).collect();
            if pattern == PatternType::Literal {
                written_names = written;
            }
            (resource_type, pattern, Some(names))
        };
        let operations =
            privileges.iter().map(|privilege| operation(privilege, resource_type)).collect::<Result<_, _>>()?;
        words.expect(if revokes { "FROM" } else { "TO" })?;
        let users = list(&mut words, |words| match words.accept(&["PUBLIC"]) {
            true => Ok("*".to_owned()),
            false if words.accept(&["ANONYMOUS"]) => Ok("ANONYMOUS".to_owned()),
            false => name(words),
        })?;
        if words.sees(&["WITH"]) {
            return Err(SqlError::unsupported("WITH GRANT OPTION is not supported")
                .with_hint("ALTER ON CLUSTER lets a user grant any privilege"));
        }
        words.expect_end()?;
        Ok(Self { revokes, operations, resource_type, pattern, names, written_names, has_functions, schemas, users })
    }
}

/// As in PostgreSQL, a privilege on a schema gives no access to its tables. Every user has USAGE.
fn on_schemas(privileges: &[String], schemas: &[String], revokes: bool) -> Result<Vec<String>, SqlError> {
    let has_prefixes = schemas.iter().all(|schema| schema != PUBLIC);
    let rules = privileges.iter().filter_map(|privilege| match &**privilege {
        "usage" if !revokes => None,
        "create" if has_prefixes => Some(Ok("create".to_owned())),
        "all" if has_prefixes && !revokes => Some(Ok("create".to_owned())),
        other => {
            let message = format!("the privilege {} cannot be changed for this schema", other.to_uppercase());
            Some(Err(SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message)
                .with_hint("use ON ALL TABLES IN SCHEMA, or a prefix of names, as in ON TABLE PREFIX 'sales.'")))
        }
    });
    rules.collect()
}

/// An identifier or a string.
pub(super) fn name(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    if words.peek_string().is_some() { words.string() } else { words.identifier() }
}

fn list<T>(
    words: &mut TokenCursor<'_>,
    item: impl Fn(&mut TokenCursor<'_>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let mut items = vec![item(words)?];
    while words.accept_token(&Token::Comma) {
        items.push(item(words)?);
    }
    Ok(items)
}

fn operation(privilege: &str, resource_type: ResourceType) -> Result<Operation, SqlError> {
    let is_relation = resource_type == ResourceType::View;
    let operation = match privilege {
        "select" => Some(Operation::Read),
        "execute" if is_relation => Some(Operation::Read),
        "insert" => Some(Operation::Write),
        "drop" => Some(Operation::Delete),
        // In PostgreSQL this is about rows. It must not silently allow DROP.
        "delete" if is_relation => None,
        other => other.parse().ok(),
    };
    let valid = Resource { resource_type, name: "" }.operations();
    operation.filter(|operation| *operation == Operation::All || valid.contains(operation)).ok_or_else(|| {
        let names = match is_relation {
            true => "INSERT ON TOPIC to allow writes; or SELECT, CREATE, ALTER, DROP, DESCRIBE".to_owned(),
            false => valid.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", "),
        };
        SqlError::new(
            sqlstate::INVALID_GRANT_OPERATION,
            format!("invalid privilege type {} for {resource_type}", privilege.to_uppercase()),
        )
        .with_hint(format!("use {names} or ALL"))
    })
}
