//! `SHOW DUMP`: writes the SQL script that recreates all definitions and rights on an empty server. It does not include
//! the rows of tables. An administrator restores it with psql, so it contains only statements that users can write
//! themselves.
//!
//! Invariants:
//! - Each statement follows those that it needs. So a script can stop at an error, and continue there.
//! - Sources fill tables while the script runs. So row security and denials precede everything that allows reading.
//! - Users have written parts of the statements. So each is printed in its [`canonical`] form, which psql reads as we do.
//! - The output depends on neither ids nor LSNs, so a restored server has the same dump.

mod definitions;
mod project;
mod rights;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use daybook_auth::{AccessState, Resource};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::{canonical, quote_identifier, sqlstate, written_name};

pub(crate) use self::definitions::index_statement;
use crate::context::define_error::{permission_denied, propose};
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;
use crate::execute::session_state::SessionState;

/// How often the definitions and the users are read again, because one of them has changed meanwhile.
const READS_MAX: usize = 100;

const HEADER: &str = "\
-- The definitions, users and rights of a Daybook server, without its data. To recreate them on an empty server, use
-- `daybook sql -f FILE` or `psql -v ON_ERROR_STOP=1 -f FILE`. If there are users below, give that server an administrator
-- first, for example with the setting security.admin_password, and sign in as that user.";

const WITHOUT_SECRETS: &str = "\
-- Secrets are omitted. Users have no password, and options with a secret name a file that you must provide.";
const WITH_SECRETS: &str = "-- This file has secrets and password verifiers. Protect it like a backup.";

/// A script that is being written.
struct Dump<'a> {
    session: &'a SessionState,
    definitions: &'a SqlCatalog,
    access: &'a AccessState,
    with_secrets: bool,
    /// Whether it has only what a project can contain.
    is_project: bool,
    /// Statements with their semicolons, and comments. A statement that cannot be printed fails the whole dump, because
    /// it could be one that restricts rights.
    lines: Vec<Result<String, SqlError>>,
}

/// Returns the statements and comments in order. Changes of an open transaction are not included.
pub(crate) async fn dump(session: &mut SessionState, with_secrets: bool) -> Result<Vec<String>, SqlError> {
    begin_dump(session, if with_secrets { "dump_with_secrets" } else { "dump" }).await?;

    let (definitions, access) = definitions_and_access(&session.shared)?;
    let lines =
        Vec::from([HEADER, if with_secrets { WITH_SECRETS } else { WITHOUT_SECRETS }].map(|line| Ok(line.to_owned())));
    let mut dump = Dump { session, definitions: &definitions, access: &access, with_secrets, is_project: false, lines };
    dump.write()?;
    dump.lines.into_iter().collect()
}

/// Returns the definitions as the files of a project, for `SHOW DUMP AS PROJECT`.
pub(crate) async fn dump_project(session: &mut SessionState) -> Result<Vec<String>, SqlError> {
    begin_dump(session, "dump").await?;
    let (definitions, access) = definitions_and_access(&session.shared)?;
    let lines = Vec::new();
    let mut dump =
        Dump { session, definitions: &definitions, access: &access, with_secrets: false, is_project: true, lines };
    dump.write_project()?;
    dump.lines.into_iter().collect()
}

/// The kind and the name of a definition, as `ALTER`, `DROP` and `COMMENT ON` have them.
pub(crate) fn object_in_sql(definitions: &SqlCatalog, item: &CatalogItem) -> String {
    format!("{} {}", item.shown_kind().to_string().to_uppercase(), sql_name(definitions, item))
}

/// The name of a definition as a statement has it.
pub(crate) fn sql_name(definitions: &SqlCatalog, item: &CatalogItem) -> String {
    let qualified = |name: &str| written_name(definitions.split_name(name));
    match (item.kind, item.as_policy()) {
        (_, Some((relation, policy))) => format!("{} ON {}", quote_identifier(policy), qualified(relation)),
        (DefinitionKind::Function, _) => qualified(item.name.strip_suffix("()").unwrap_or(&item.name)),
        (kind, _) if kind.is_relation() => qualified(&item.name),
        _ => quote_identifier(item.shown_name()),
    }
}

/// `action` is for the audit topic.
async fn begin_dump(session: &mut SessionState, action: &str) -> Result<(), SqlError> {
    session.privileges.identity.authorize_administrator("a dump").map_err(|denied| permission_denied(&denied))?;
    session.shared.shard.catch_up_for_read().await.map_err(|error| propose(&error))?;
    session.privileges.identity.audit_change(action, Resource::CLUSTER, None);
    Ok(())
}

/// Returns the definitions and the users and rules, as they were at the same moment.
fn definitions_and_access(shared: &EngineContext) -> Result<(Arc<SqlCatalog>, Arc<AccessState>), SqlError> {
    for _ in 0..READS_MAX {
        let definitions = shared.definitions();
        let access = shared.access.state();
        if Arc::ptr_eq(definitions.stored(), shared.definitions().stored()) {
            return Ok((definitions, access));
        }
    }
    Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, "the definitions are changing").with_hint("try again"))
}

impl Dump<'_> {
    fn write(&mut self) -> Result<(), SqlError> {
        self.statement("SET search_path = public");
        self.statement("SET TIME ZONE 'UTC'");
        self.users_and_roles();

        let all = ordered(self.definitions);
        let of_ranks = |ranks: RangeInclusive<Rank>| {
            all.iter().filter(move |(rank, _)| ranks.contains(rank)).map(|(_, item)| item)
        };
        // The schema `public` always exists, but can have grants, a comment and an owner.
        let mut created = vec![self.definitions.item_of(self.definitions.public_schema())];
        for item in of_ranks(Rank::Schema..=Rank::Source) {
            created.extend(self.create(item)?.then(|| Arc::clone(item)));
        }
        self.topics();
        for item in of_ranks(Rank::Table..=Rank::Query) {
            created.extend(self.create(item)?.then(|| Arc::clone(item)));
        }
        created.iter().try_for_each(|item| self.details(item))?;
        for policy in of_ranks(Rank::Policy..=Rank::Policy) {
            if self.create(policy)? {
                self.details(policy)?;
            }
        }

        self.rules();
        created.iter().for_each(|item| self.grants(item));
        // Default privileges apply to new objects. They come after the objects above, which must get only their own
        // grants.
        self.default_privileges();
        // An owner needs its grants, or its views would stop.
        created.iter().for_each(|item| self.owner(item));

        of_ranks(Rank::Sink..=Rank::Sink).try_for_each(|sink| self.sink(sink).map(drop))
    }

    fn statement(&mut self, text: &str) {
        self.lines.push(canonical(text).map(|text| text + ";").map_err(|error| unprintable(text, error)));
    }

    /// A name with a line break must not end the comment.
    fn comment(&mut self, text: &str) {
        self.lines.push(Ok(format!("-- {}", text.replace(char::is_control, " "))));
    }
}

/// The order of creation. Within one rank, a definition follows its inputs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Schema,
    Connection,
    /// A table can call it in a default or a constraint.
    PlainFunction,
    Source,
    Table,
    Query,
    Policy,
    /// Sinks come last, because they need other systems, and nothing needs them.
    Sink,
}

/// The definitions that users have created, in the order of the dump.
fn ordered(definitions: &SqlCatalog) -> Vec<(Rank, Arc<CatalogItem>)> {
    // For each name, its rank and the length of its longest chain of inputs.
    let mut sort_keys: BTreeMap<String, (Rank, usize)> = BTreeMap::new();
    for item in definitions.inputs_first() {
        let inputs = Vec::from_iter(item.uses.iter().filter_map(|used| sort_keys.get(used).copied()));
        let rank = match item.shown_kind() {
            DefinitionKind::Schema => Rank::Schema,
            DefinitionKind::Connection => Rank::Connection,
            DefinitionKind::Function if inputs.iter().all(|(rank, _)| *rank <= Rank::PlainFunction) => {
                Rank::PlainFunction
            }
            DefinitionKind::Source => Rank::Source,
            DefinitionKind::Table => Rank::Table,
            DefinitionKind::Function | DefinitionKind::View | DefinitionKind::MaterializedView => Rank::Query,
            DefinitionKind::Policy => Rank::Policy,
            DefinitionKind::Sink => Rank::Sink,
        };
        let depth = inputs.iter().filter(|(own, _)| *own == rank).map(|(_, depth)| depth + 1).max().unwrap_or(0);
        sort_keys.insert(item.name.clone(), (rank, depth));
    }

    let mut all = Vec::from_iter(definitions.all().filter(|item| !is_internal(item)));
    all.sort_by_key(|item| sort_keys[&item.name]);
    all.into_iter().map(|item| (sort_keys[&item.name].0, Arc::clone(item))).collect()
}

fn unprintable(statement: &str, cause: SqlError) -> SqlError {
    const SHOWN_CHARACTERS_MAX: usize = 80;

    let start = String::from_iter(statement.chars().take(SHOWN_CHARACTERS_MAX));
    SqlError::unsupported(format!("a script cannot contain the statement that begins with {start:?}"))
        .with_detail(cause.message)
        .with_hint("change or drop that object, and dump again")
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
