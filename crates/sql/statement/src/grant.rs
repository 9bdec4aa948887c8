//! Parses `GRANT`, `REVOKE` and `ALTER DEFAULT PRIVILEGES`.
//!
//! These statements have several targets. Privileges on existing objects, as in `GRANT SELECT ON orders`, work as in
//! PostgreSQL. *Rules* are Kafka's ACLs, which allow an operation for a name or a prefix, such as that of a topic.
//! `GRANT role TO user` adds a member. Some of PostgreSQL's grants are not needed here, and are accepted without an
//! effect.

use daybook_auth::{Operation, PatternType, Privilege, Resource, ResourceType};
use daybook_command::DefinitionKind;
use daybook_query::{CreateFunction, RoleName, SqlError};
use daybook_text::{QualifiedName, Token, TokenCursor, sqlstate};

/// The kinds of resources for rules. `ResourceType::View` stands for tables and functions too.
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
pub struct Grant {
    pub revokes: bool,
    pub target: GrantTarget,
    pub users: Vec<RoleName>,
}

#[derive(Clone, Debug)]
pub enum GrantTarget {
    /// Names, which need not exist.
    Rules(Rules),
    Objects(Objects),
    /// The objects that `creators` will create. Without `schemas`, in every schema.
    Defaults {
        creators: Vec<RoleName>,
        schemas: Vec<String>,
        class: ObjectClass,
        privileges: Vec<Privilege>,
    },
    /// Membership in these roles.
    Roles(Vec<String>),
    /// Something that needs no privilege here: connecting, or a sequence.
    Nothing,
}

#[derive(Clone, Debug)]
pub struct Rules {
    pub operations: Vec<Operation>,
    pub resource_type: ResourceType,
    pub pattern: PatternType,
    pub names: Vec<String>,
}

/// Definitions that exist.
#[derive(Clone, Debug)]
pub struct Objects {
    pub class: ObjectClass,
    pub privileges: Vec<Privilege>,
    /// Whether the statement says ALL.
    pub is_all: bool,
    /// CREATE, ALTER, DROP and DESCRIBE are not privileges of a table or a function. They become rules for its name.
    pub operations: Vec<Operation>,
    /// The names of the definitions.
    pub names: Vec<String>,
    /// The same as `names`, if those depend on the search path.
    pub written_names: Vec<QualifiedName>,
    /// All objects of the class in these schemas are meant.
    pub schemas: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectClass {
    Relation,
    Function,
    Schema,
    Connection,
}

impl ObjectClass {
    /// What ALL means.
    pub fn privileges(self) -> &'static [Privilege] {
        use Privilege::*;
        match self {
            Self::Relation => &[Insert, Select, Update, Delete, Truncate, References, Trigger],
            Self::Function => &[Execute],
            Self::Schema => &[Usage, Create],
            Self::Connection => &[Usage],
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Relation => "table",
            Self::Function => "function",
            Self::Schema => "schema",
            Self::Connection => "connection",
        }
    }
}

impl Grant {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let (revokes, privileges) = verb_and_privileges(&mut words)?;
        let target = if words.accept(&["ON"]) {
            target(&mut words, &privileges, revokes)?
        } else {
            GrantTarget::Roles(privileges)
        };
        Self::with_users(words, revokes, target)
    }

    pub fn parse_defaults(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["ALTER", "DEFAULT", "PRIVILEGES"])?;
        let mut creators = vec![RoleName::Current];
        let mut schemas = Vec::new();
        loop {
            if words.accept(&["FOR", "ROLE"]) || words.accept(&["FOR", "USER"]) {
                creators = RoleName::parse_list(&mut words)?;
            } else if words.accept(&["IN", "SCHEMA"]) {
                schemas = list(&mut words, |words| words.identifier())?;
            } else {
                break;
            }
        }

        let (revokes, privileges) = verb_and_privileges(&mut words)?;
        words.expect("ON")?;
        let class = if words.accept(&["TABLES"]) {
            ObjectClass::Relation
        } else if words.accept_any(&["FUNCTIONS", "ROUTINES"]) {
            ObjectClass::Function
        } else if schemas.is_empty() && words.accept(&["SCHEMAS"]) {
            ObjectClass::Schema
        } else if words.accept_any(&["SEQUENCES", "TYPES"]) {
            return Self::with_users(words, revokes, GrantTarget::Nothing);
        } else {
            return Err(words.unexpected("TABLES, FUNCTIONS, or without IN SCHEMA also SCHEMAS"));
        };

        let objects = Objects::new(class, &privileges)?;
        if let Some(operation) = objects.operations.first() {
            return Err(invalid_privilege(operation.name(), class.word(), class.privileges()));
        }
        Self::with_users(
            words,
            revokes,
            GrantTarget::Defaults { creators, schemas, class, privileges: objects.privileges },
        )
    }

    fn with_users(mut words: TokenCursor<'_>, revokes: bool, target: GrantTarget) -> Result<Self, SqlError> {
        words.expect(if revokes { "FROM" } else { "TO" })?;
        let users = RoleName::parse_list(&mut words)?;
        if words.sees(&["WITH"]) {
            return Err(unsupported_option());
        }

        // No grant depends on another one.
        let _ = revokes && words.accept_any(&["CASCADE", "RESTRICT"]);
        words.expect_end().map(|()| Self { revokes, target, users })
    }
}

impl Objects {
    fn new(class: ObjectClass, written: &[String]) -> Result<Self, SqlError> {
        let mut privileges = Vec::new();
        let mut operations = Vec::new();
        let has_rules = matches!(class, ObjectClass::Relation | ObjectClass::Function);
        for word in written {
            match word.parse().ok().filter(|privilege| class.privileges().contains(privilege)) {
                Some(privilege) => privileges.push(privilege),
                None if word == "all" => privileges.extend(class.privileges()),
                None => {
                    let found = operation(word, ResourceType::View).ok().filter(|_| has_rules);
                    operations.push(found.ok_or_else(|| invalid_privilege(word, class.word(), class.privileges()))?);
                }
            }
        }

        let is_all = written.iter().any(|word| word == "all");
        Ok(Self { class, privileges, is_all, operations, names: vec![], written_names: vec![], schemas: vec![] })
    }

    fn named(self, written_names: Vec<QualifiedName>) -> GrantTarget {
        let names = written_names.iter().map(QualifiedName::stored).collect();
        GrantTarget::Objects(Self { names, written_names, ..self })
    }
}

/// Returns whether the statement revokes, and the privileges or roles.
fn verb_and_privileges(words: &mut TokenCursor<'_>) -> Result<(bool, Vec<String>), SqlError> {
    let revokes = words.accept(&["REVOKE"]);
    if !revokes {
        words.expect("GRANT")?;
    }
    if words.sees(&["GRANT", "OPTION"]) || words.sees(&["ADMIN", "OPTION"]) {
        return Err(unsupported_option());
    }

    let privileges = list(words, name)?;
    if words.peek().is_some_and(|word| word.token == Token::LParen) {
        return Err(SqlError::unsupported("privileges on columns are not supported")
            .with_hint("create a view with these columns, and grant SELECT on the view"));
    }
    words.accept(&["PRIVILEGES"]);
    Ok((revokes, privileges))
}

fn target(words: &mut TokenCursor<'_>, privileges: &[String], revokes: bool) -> Result<GrantTarget, SqlError> {
    let identifiers = |words: &mut TokenCursor<'_>| list(words, |words| words.identifier());
    let objects = |class| Objects::new(class, privileges);

    if accept_cluster(words, privileges) {
        return rules(privileges, ResourceType::Cluster, PatternType::Literal, vec![Resource::CLUSTER.name.to_owned()]);
    }
    if accept_type(words, &["FUNCTION"]) || accept_type(words, &["ROUTINE"]) {
        return Ok(objects(ObjectClass::Function)?.named(list(words, CreateFunction::parse_reference)?));
    }
    if accept_type(words, &["SCHEMA"]) {
        let names = identifiers(words)?.iter().map(|schema| format!("{schema}.")).collect();
        return Ok(GrantTarget::Objects(Objects { names, ..objects(ObjectClass::Schema)? }));
    }
    if accept_type(words, &["CONNECTION"]) {
        let names = identifiers(words)?.iter().map(|name| daybook_handle::connection_name(name)).collect();
        return Ok(GrantTarget::Objects(Objects { names, ..objects(ObjectClass::Connection)? }));
    }
    if accept_type(words, &["LANGUAGE"]) {
        return language(&name(words)?, privileges);
    }
    if accept_type(words, &["DATABASE"]) {
        if revokes || privileges.iter().any(|word| !["connect", "temp", "temporary"].contains(&word.as_str())) {
            return Err(SqlError::unsupported("every user may connect, and the database has no other privileges")
                .with_hint("use ON SCHEMA, or GRANT CREATE ON PREFIX to allow new schemas"));
        }
        return identifiers(words).map(|_| GrantTarget::Nothing);
    }
    if accept_type(words, &["SEQUENCE"]) {
        return list(words, |words| words.name()).map(|_| GrantTarget::Nothing);
    }
    if words.accept(&["ALL", "SEQUENCES", "IN", "SCHEMA"]) {
        return identifiers(words).map(|_| GrantTarget::Nothing);
    }
    if words.accept(&["ALL"]) {
        let has_functions = words.accept_any(&["FUNCTIONS", "ROUTINES"]);
        words.expect_all(if has_functions { &["IN", "SCHEMA"] } else { &["TABLES", "IN", "SCHEMA"] })?;
        let class = if has_functions { ObjectClass::Function } else { ObjectClass::Relation };
        return Ok(GrantTarget::Objects(Objects { schemas: identifiers(words)?, ..objects(class)? }));
    }

    let named = TYPES.iter().find(|(keywords, _)| accept_type(words, keywords));
    let resource_type = named.map_or(ResourceType::View, |(_, resource_type)| *resource_type);
    let pattern = if accept_type(words, &["PREFIX"]) { PatternType::Prefixed } else { PatternType::Literal };
    if resource_type == ResourceType::View && pattern == PatternType::Literal && words.peek_string().is_none() {
        return Ok(objects(ObjectClass::Relation)?.named(list(words, |words| words.name())?));
    }

    // Beside SELECT or INSERT, the user most likely takes DELETE for a right on rows. For a topic, it would allow
    // deleting the whole topic.
    let has = |word: &str| privileges.iter().any(|privilege| privilege == word);
    if !revokes && resource_type == ResourceType::Topic && has("delete") && (has("select") || has("insert")) {
        return Err(SqlError::new(
            sqlstate::INVALID_GRANT_OPERATION,
            "DELETE on a topic allows deleting the whole topic",
        )
        .with_hint("for rows, grant the privileges on the table; for the topic, write DROP"));
    }
    let names = list(words, |words| if words.peek_string().is_some() { words.string() } else { words.dotted() })?;
    rules(privileges, resource_type, pattern, names)
}

fn language(name: &str, privileges: &[String]) -> Result<GrantTarget, SqlError> {
    if name != "javascript" {
        return Err(SqlError::unsupported(format!("language \"{name}\" has no privileges"))
            .with_hint("only LANGUAGE javascript needs USAGE"));
    }
    if let Some(other) = privileges.iter().find(|word| !["usage", "all"].contains(&word.as_str())) {
        return Err(invalid_privilege(other, "language", &[Privilege::Usage]));
    }
    let names = vec![CreateFunction::JAVASCRIPT_RULE.to_owned()];
    rules(&["create".to_owned()], ResourceType::View, PatternType::Literal, names)
}

/// Consumes the keywords of a resource type. A table or its schema can have the same name, as in `ON category TO bob`
/// or `ON subject.grades`. So the first word is a keyword only if it is not followed by TO, FROM, a comma or a period.
fn accept_type(words: &mut TokenCursor<'_>, keywords: &[&str]) -> bool {
    let is_name =
        is_before_comma_or_period(words) || ["TO", "FROM"].iter().any(|next| words.sees(&[keywords[0], next]));
    !is_name && words.accept(keywords)
}

/// Consumes CLUSTER, unless the word must be the name of a table or a schema. The cluster has no name after its
/// keyword, so `ALL ON cluster TO bob` can mean both. The session refuses such a statement if the table exists.
fn accept_cluster(words: &mut TokenCursor<'_>, privileges: &[String]) -> bool {
    let is_of_table = |word: &String| {
        word.parse::<Privilege>().is_ok_and(|privilege| ObjectClass::Relation.privileges().contains(&privilege))
    };
    !is_before_comma_or_period(words) && !privileges.iter().any(is_of_table) && words.accept(&["CLUSTER"])
}

/// Whether a comma or a period follows the next word.
fn is_before_comma_or_period(words: &TokenCursor<'_>) -> bool {
    words.remaining().get(1).is_some_and(|word| matches!(word.token, Token::Comma | Token::Period))
}

fn rules(
    privileges: &[String],
    resource_type: ResourceType,
    pattern: PatternType,
    names: Vec<String>,
) -> Result<GrantTarget, SqlError> {
    let operations = privileges.iter().map(|word| operation(word, resource_type)).collect::<Result<_, _>>()?;
    Ok(GrantTarget::Rules(Rules { operations, resource_type, pattern, names }))
}

/// An identifier or a string.
pub(super) fn name(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    if words.peek_string().is_some() { words.string() } else { words.identifier() }
}

pub(super) fn list<T>(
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
        let error = invalid_privilege(privilege, resource_type.name(), valid);
        let hint = "a rule for names has SELECT, CREATE, ALTER, DROP, DESCRIBE or ALL; to allow writes, name the tables, or \
                    use ALL TABLES IN SCHEMA and ALTER DEFAULT PRIVILEGES";
        if is_relation { error.with_hint(hint) } else { error }
    })
}

fn invalid_privilege(privilege: &str, object: &str, valid: &[impl ToString]) -> SqlError {
    let message = format!("invalid privilege type {} for {object}", privilege.to_uppercase());
    let names = Vec::from_iter(valid.iter().map(ToString::to_string)).join(", ");
    SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message).with_hint(format!("use {names} or ALL"))
}

fn unsupported_option() -> SqlError {
    SqlError::unsupported("GRANT OPTION and ADMIN OPTION are not supported")
        .with_hint("the members of the role that owns an object may grant it; ALTER ON CLUSTER allows every GRANT")
}

impl ObjectClass {
    /// `None` for a kind of definition that has no privileges.
    pub fn of(kind: DefinitionKind) -> Option<Self> {
        match kind {
            DefinitionKind::Table | DefinitionKind::View | DefinitionKind::MaterializedView => Some(Self::Relation),
            DefinitionKind::Function => Some(Self::Function),
            DefinitionKind::Schema => Some(Self::Schema),
            DefinitionKind::Connection => Some(Self::Connection),
            DefinitionKind::Source | DefinitionKind::Sink | DefinitionKind::Policy => None,
        }
    }
}
