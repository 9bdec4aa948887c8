//! The system tables `daybook.grants` and `information_schema.table_privileges`. They list who has which privilege on
//! the tables, views and other objects that the user may see.

use daybook_auth::{Grantee, Operation, Privilege, Resource};
use daybook_handle::Definition;
use daybook_statement::ObjectClass;

use super::pg::Roles;
use super::system_table::{Row, SystemTable, text, texts};
use crate::authorize::privileges::default_grants::default_grants;
use crate::context::internal_relations::is_internal;
use crate::plan::names::SessionNames;

/// Without DESCRIBE on the cluster, a user sees what it owns, what it has granted, and what it was granted.
pub(super) fn grants(names: &SessionNames) -> SystemTable {
    let names = names.clone();
    SystemTable::new(["grantee", "privilege", "kind", "name", "creator"].map(text).into(), move || {
        let definitions = names.listed_definitions();
        let identity = &names.privileges.identity;
        let sees_all = identity.allows(Operation::Describe, Resource::CLUSTER);
        let is_own = |grantee: &Grantee| sees_all || grantee.name().is_none_or(|name| identity.has_role(name));
        let is_visible = |each: &Definition| {
            sees_all || definitions.get(&each.name).is_none_or(|found| names.privileges.sees(found))
        };

        let mut rows = Vec::new();
        for each in definitions.all_with_public_schema().filter(|each| is_visible(each)) {
            let is_owner = identity.owns(each);
            let row = |grantee: String, privilege: &str| -> Row {
                let kind = texts(daybook_sql_catalog::shown_kind(each).to_string());
                vec![texts(grantee), texts(privilege), kind, texts(each.shown_name()), None::<&str>.into()]
            };
            rows.extend(each.owner.clone().filter(|_| sees_all || is_owner).map(|owner| row(owner, "OWNER")));

            let has_privileges = ObjectClass::of(each.kind).is_some();
            for (grantee, granted) in each.grants.iter().filter(|(to, _)| has_privileges && (is_owner || is_own(to))) {
                rows.extend(granted.iter().map(|privilege| row(grantee.to_string(), privilege.name())));
            }
        }

        for each in default_grants(&definitions).iter().filter(|each| sees_all || identity.has_role(&each.creator)) {
            let kind = format!("new {}", each.class.word());
            rows.extend(each.privileges.iter().map(|privilege| {
                let grantee = texts(each.grantee.to_string());
                let schema = each.schema.as_deref().into();
                vec![grantee, texts(privilege.name()), texts(&kind), schema, texts(&each.creator)]
            }));
        }
        Ok(rows)
    })
}

/// As in PostgreSQL, it has the rows whose grantor or grantee is a role of the user. `role_table_grants` omits PUBLIC.
pub(super) fn table_privileges(names: &SessionNames, includes_public: bool) -> SystemTable {
    let fields = [
        "grantor",
        "grantee",
        "table_catalog",
        "table_schema",
        "table_name",
        "privilege_type",
        "is_grantable",
        "with_hierarchy",
    ];
    let names = names.clone();
    SystemTable::new(fields.map(text).into(), move || {
        let names = names.now();
        let roles = Roles::of(&names);
        let identity = &names.privileges.identity;
        let relations = names.definitions.all().filter(|each| each.kind.is_relation() && !is_internal(each));

        let mut rows = Vec::new();
        for relation in relations.filter(|each| names.privileges.sees(each)) {
            let owner = roles.owner(Some(relation.stored()));
            let (schema, name) = names.definitions.split_name(&relation.name);
            let mut grants = relation.grants.clone();
            grants.entry(Grantee::Named(owner.to_owned())).or_default().extend(ObjectClass::Relation.privileges());

            let is_own = |grantee: &Grantee| grantee.name().map_or(includes_public, |name| identity.has_role(name));
            for (grantee, granted) in grants.iter().filter(|(grantee, _)| identity.owns(relation) || is_own(grantee)) {
                let yes_or_no = |flag: bool| if flag { "YES" } else { "NO" };
                let shown = grantee.to_string();
                let is_grantable = yes_or_no(grantee.name() == Some(owner));
                rows.extend(granted.iter().map(|privilege| {
                    let has_hierarchy = yes_or_no(*privilege == Privilege::Select);
                    let row = [owner, &shown, "daybook", schema, name, privilege.name(), is_grantable, has_hierarchy];
                    row.map(texts).to_vec()
                }));
            }
        }
        Ok(rows)
    })
}
