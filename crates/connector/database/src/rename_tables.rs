//! Renames a SQL table of a source after its table was renamed in the database. Tables that exchange their names are
//! renamed in one command.
//!
//! No user of Daybook has authorized such a rename, and it cannot be refused. So if the name is taken, or if other access
//! rules apply to it, the table keeps its name until that has changed. It receives its rows in either case.
//!
//! The source notes a pending rename in the definition: `outdated_name` is then the present SQL name, and `upstream` is
//! the new name in the database. A schema is stored as a definition whose name ends with a period.
//!
//! A *source* copies the tables of a database, and calls this periodically and after their columns change. A
//! `CatalogItem` is the stored definition of a SQL object, and `CapturedTable` is its content for such a table.
//! `first_name` is the name of the source before any rename. An *obstacle* is the reason, as text for the warning, why
//! a rename must wait.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{
    Acl, AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, Grantee, Operation, Privilege,
    ResourceType,
};
use daybook_connector_api::source::{CaptureError, SourceContext};
use daybook_connector_statements::source::CapturedTable;
use daybook_handle::DefinitionKind;
use daybook_sql_catalog::{CatalogItem, CatalogReader, SqlCatalog};
use daybook_text::{PUBLIC, quoted};
use tracing::info;

use crate::tables_for_sinks::is_ordinary;

/// Frees a name while tables exchange theirs. It exists only within one command.
const INTERIM_NAME: &str = "(renamed table)";
const WARNINGS_MAX: usize = 10;

struct Rename<'a> {
    item: &'a CatalogItem,
    table: &'a CapturedTable,
    to: String,
}

/// Renames the SQL tables that wait for their upstream names, and warns of those that cannot get them.
pub(crate) async fn rename_tables(context: &SourceContext, catalog: &CatalogReader) -> Result<(), CaptureError> {
    let waiting = Vec::from_iter(
        catalog.current().all().filter(|item| Rename::of(context, item).is_some()).map(|item| item.name.clone()),
    );

    let mut warnings = Vec::new();
    for name in waiting {
        let definitions = catalog.current();
        let renames = dependent_renames(context, &definitions, &name);
        let Some(first) = renames.first() else { continue };

        let cause = match obstacle(context, &definitions, &renames) {
            Some(cause) => Some(cause),
            None => {
                context.shard().propose(command(&definitions, &renames)).await?.err().map(|error| error.to_string())
            }
        };
        match cause {
            Some(cause) => warnings.push(format!(
                "the table \"{name}\" is now called {} in its database, but keeps its name here, because {cause}; correct \
                 that, or rename it with ALTER TABLE",
                first.table.upstream
            )),
            None => info!(source = context.source.name, table = name, to = first.to, "renamed a captured table"),
        }
    }

    warnings.truncate(WARNINGS_MAX);
    context
        .status
        .send_if_modified(|status| std::mem::replace(&mut status.name_warnings, warnings) != status.name_warnings);
    Ok(())
}

/// The rename of the table `name`, then that of the table that has its new name, and so on.
fn dependent_renames<'a>(context: &SourceContext, definitions: &'a SqlCatalog, name: &str) -> Vec<Rename<'a>> {
    let mut renames: Vec<Rename<'a>> = Vec::new();
    let mut next = definitions.get(name);
    while let Some(rename) = next.and_then(|item| Rename::of(context, item)) {
        if renames.iter().any(|earlier| earlier.item.id == rename.item.id) {
            break;
        }
        next = definitions.get(&rename.to);
        renames.push(rename);
    }
    renames
}

/// Why the tables cannot be renamed together.
fn obstacle(context: &SourceContext, definitions: &SqlCatalog, renames: &[Rename<'_>]) -> Option<String> {
    let first = renames.first()?;
    if let Some(holder) = definitions.get(&renames.last()?.to).filter(|holder| holder.id != first.item.id) {
        return Some(format!("the {} \"{}\" exists", holder.kind, holder.name));
    }

    let access = context.shard().access();
    let is_about_tables = |rule: &&Acl| rule.resource_type == ResourceType::View && rule.operation != Operation::Create;
    let rules = Vec::from_iter(access.acls().filter(is_about_tables));
    renames.iter().find_map(|rename| {
        let cause = rename.rule_obstacle(&rules).or_else(|| rename.schema_obstacle(definitions));
        cause.or_else(|| rename.ambiguity(definitions, renames))
    })
}

fn command(definitions: &SqlCatalog, renames: &[Rename<'_>]) -> ChangeDefinitions {
    let expected = renames.iter().map(|rename| (rename.item.name.clone(), rename.item.altered)).collect();
    let schemas = BTreeMap::from_iter(renames.iter().map(|rename| (&rename.table.upstream.schema, rename)));
    let mut changes = Vec::from_iter(schemas.values().flat_map(|rename| rename.schema_creation(definitions)));

    for Rename { item, table, .. } in renames {
        let name = item.name.clone();
        changes.push(DefinitionChange::ExpectId { name: name.clone(), id: item.id });

        let mut table = CapturedTable::clone(table);
        table.outdated_name = None;
        let text = item.text_with(&table.text(&name), item.scope());
        changes.push(DefinitionChange::Alter(AlterDefinition {
            kind: DefinitionKind::Table,
            name,
            text,
            uses: vec![],
        }));
    }

    // The renames run from last to first, so that each new name is free. If they form a cycle, as with `a` to `b` and
    // `b` to `a`, the first table takes an interim name before the others move.
    let mut moves = Vec::from_iter(renames.iter().rev().map(|rename| (rename.item.name.clone(), rename.to.clone())));
    if let [(_, last_to), .., (first_name, _)] = &mut moves[..]
        && last_to == first_name
    {
        let name = std::mem::replace(first_name, INTERIM_NAME.to_owned());
        changes.push(DefinitionChange::Move { name, to: INTERIM_NAME.to_owned() });
    }
    changes.extend(moves.into_iter().map(|(name, to)| DefinitionChange::Move { name, to }));
    ChangeDefinitions { expected, changes }
}

impl<'a> Rename<'a> {
    fn of(context: &SourceContext, item: &'a CatalogItem) -> Option<Self> {
        let table = item.captured().filter(|table| table.source == context.source.first_name() && !table.is_missing)?;
        (table.outdated_name.as_ref() == Some(&item.name)).then(|| Self { item, table, to: table.upstream_sql_name() })
    }

    /// Refuses a rename if an ACL applies to only one of the two names. Grants and policies move with the table, but
    /// ACLs belong to names, so the rename would change who may use the table.
    fn rule_obstacle(&self, rules: &[&Acl]) -> Option<String> {
        let includes = |wide: &Acl, narrow: &Acl| {
            wide.permission == narrow.permission
                && (wide.principal == narrow.principal || wide.principal == "User:*")
                && (wide.host == narrow.host || wide.host == "*")
                && (wide.operation == narrow.operation || wide.operation == Operation::All)
        };
        let applies = |rule: &Acl, name: &str| rules.iter().any(|other| other.covers(name) && includes(other, rule));
        let differing = rules.iter().find(|rule| applies(rule, &self.item.name) != applies(rule, &self.to))?;
        Some(format!("an access rule for {} applies to only one of the two names", differing.principal))
    }

    /// Refuses a reserved name. For a move to another existing schema, it also refuses if more users could then use the
    /// grants on the table, or if the name of one of its indexes is taken there.
    fn schema_obstacle(&self, definitions: &SqlCatalog) -> Option<String> {
        let schema = &self.table.upstream.schema;
        let is_new = is_new_schema(definitions, schema);
        if !is_ordinary(&self.table.upstream) || (is_new && definitions.members(&format!("{schema}.")).next().is_some())
        {
            return Some("that name is reserved".to_owned());
        }
        let old_schema = definitions.split_name(&self.item.name).0;
        if is_new || old_schema == schema {
            return None;
        }

        let old_users = schema_users(definitions, old_schema);
        let has_new_users =
            !old_users.contains(&Grantee::Public) && !schema_users(definitions, schema).is_subset(&old_users);
        if has_new_users && self.item.grants.keys().any(|grantee| !old_users.contains(grantee)) {
            return Some(format!("more users could use its grants in the schema \"{schema}\""));
        }

        let index_names = |item: &CatalogItem| {
            BTreeSet::from_iter(item.indexes().keys().map(|index| definitions.split_name(index).1.to_owned()))
        };
        let own = index_names(self.item);
        let neighbors = definitions.all().filter(|other| definitions.split_name(&other.name).0 == schema);
        let taken = neighbors.flat_map(|other| index_names(other)).find(|index| own.contains(index))?;
        Some(format!("the schema \"{schema}\" already has an index \"{taken}\""))
    }

    /// Refuses a rename if a query reads this table together with one of the same name in another schema, such as `a.t`
    /// and `b.t`. The rename can change what `t` means in it, and only `ALTER TABLE` can plan the query to find that
    /// out.
    fn ambiguity(&self, definitions: &SqlCatalog, together: &[Rename<'_>]) -> Option<String> {
        let own = definitions.split_name(&self.item.name).1;
        let is_namesake = |used: &String| {
            definitions.split_name(used).1 == own && together.iter().all(|rename| rename.item.name != *used)
        };
        let user = definitions.users(&self.item.name).find(|user| user.uses.iter().any(is_namesake))?;
        Some(format!("\"{}\" also reads another relation that is called \"{own}\"", user.name))
    }

    /// A new schema can be used by the same users as the old one.
    fn schema_creation(&self, definitions: &SqlCatalog) -> Vec<DefinitionChange> {
        let schema = &self.table.upstream.schema;
        if !is_new_schema(definitions, schema) {
            return Vec::new();
        }

        let name = format!("{schema}.");
        let text = format!("CREATE SCHEMA {}", quoted(schema));
        let create = CreateDefinition { kind: DefinitionKind::Schema, name: name.clone(), text, uses: vec![] };
        let owner = definitions.source_of(self.table).and_then(|source| source.owner.clone());
        let mut changes = vec![
            DefinitionChange::Create(create),
            DefinitionChange::SetOwner { name: name.clone(), owner, must_exist: false },
        ];
        for grantee in schema_users(definitions, definitions.split_name(&self.item.name).0) {
            let privileges = vec![Privilege::Usage];
            changes.push(DefinitionChange::Grant { name: name.clone(), grantee, privileges, must_exist: false });
        }
        changes
    }
}

fn is_new_schema(definitions: &SqlCatalog, schema: &str) -> bool {
    schema != PUBLIC && !definitions.has_schema(schema)
}

/// Who may use the grants on the tables of a schema.
fn schema_users(definitions: &SqlCatalog, schema: &str) -> BTreeSet<Grantee> {
    let Some(schema) = definitions.get(&format!("{schema}.")).filter(|_| schema != PUBLIC) else {
        return BTreeSet::from([Grantee::Public]);
    };
    let granted = schema.grants.iter().filter(|(_, privileges)| privileges.contains(&Privilege::Usage));
    granted.map(|(grantee, _)| grantee.clone()).chain(schema.owner.clone().map(Grantee::Named)).collect()
}
