//! `pg_policy` and `pg_policies`: the row policies of the relations that the user sees.

use std::borrow::Cow;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_handle::DefinitionKind;
use daybook_query::{CreatePolicy, PolicyCommand, PolicyCondition};
use daybook_sql_catalog::CatalogItem;
use daybook_text::PUBLIC;

use super::oids::{hashed, int, name, oid};
use super::roles::Roles;
use crate::plan::catalog::relations;
use crate::plan::catalog::system_table::{SystemTable, boolean, list, text, texts};
use crate::plan::names::SessionNames;

pub(super) fn pg_policy(names: &SessionNames) -> SystemTable {
    let roles = Field::new_list("polroles", Field::new_list_field(DataType::Int32, true), true);
    let mut fields = vec![oid("oid"), name("polname"), oid("polrelid"), text("polcmd"), boolean("polpermissive")];
    fields.extend([roles, text("polqual"), text("polwithcheck")]);

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        if visible(&names).next().is_none() {
            return Ok(Vec::new());
        }

        let relations = relations(&names);
        let roles = Roles::of(&names);
        let oids = relations.oids();
        let rows = visible(&names).filter_map(|(stored, policy)| {
            let own = (schema_of(&policy), policy.relation.name.as_str());
            let relation = relations.iter().find(|each| (each.schema_name.as_str(), each.name.as_str()) == own)?;
            let grantees = stored.grants.keys().map(|role| int(role.name().map_or(0, |role| roles.oid(role))));
            Some(vec![
                int(hashed("pg_policy", &stored.name).cast_signed()),
                texts(&policy.name),
                int(oids.get(relation)),
                texts(letter(policy.command)),
                (!policy.is_restrictive).into(),
                ScalarValue::List(ScalarValue::new_list_nullable(&Vec::from_iter(grantees), &DataType::Int32)),
                shown(policy.clauses.using.as_ref()),
                shown(policy.clauses.check.as_ref()),
            ])
        });
        Ok(rows.collect())
    })
}

pub(super) fn pg_policies(names: &SessionNames) -> SystemTable {
    let mut fields = vec![name("schemaname"), name("tablename"), name("policyname"), text("permissive")];
    fields.extend([list("roles"), text("cmd"), text("qual"), text("with_check")]);

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let rows = visible(&names).map(|(stored, policy)| {
            let roles = Vec::from_iter(stored.grants.keys().map(|role| texts(role.name().unwrap_or("public"))));
            vec![
                texts(schema_of(&policy)),
                texts(&policy.relation.name),
                texts(&policy.name),
                texts(if policy.is_restrictive { "RESTRICTIVE" } else { "PERMISSIVE" }),
                ScalarValue::List(ScalarValue::new_list_nullable(&roles, &DataType::Utf8)),
                texts(policy.command.keyword()),
                shown(policy.clauses.using.as_ref()),
                shown(policy.clauses.check.as_ref()),
            ]
        });
        Ok(rows.collect())
    })
}

/// Each policy's entry in the catalog, with its parsed statement. The roles to which a policy applies are stored as the
/// `grants` of that entry.
fn visible(names: &SessionNames) -> impl Iterator<Item = (&CatalogItem, Cow<'_, CreatePolicy>)> {
    let policies = names.definitions.of_kind(DefinitionKind::Policy).filter(|policy| names.privileges.sees(policy));
    policies.filter_map(|stored| Some((&**stored, names.definitions.effective_policy(stored).ok()?)))
}

fn schema_of(policy: &CreatePolicy) -> &str {
    policy.relation.schema.as_deref().unwrap_or(PUBLIC)
}

fn shown(condition: Option<&PolicyCondition>) -> ScalarValue {
    ScalarValue::Utf8(condition.map(|condition| format!("({})", condition.text())))
}

fn letter(command: PolicyCommand) -> &'static str {
    match command {
        PolicyCommand::All => "*",
        PolicyCommand::Select => "r",
        PolicyCommand::Insert => "a",
        PolicyCommand::Update => "w",
        PolicyCommand::Delete => "d",
    }
}
