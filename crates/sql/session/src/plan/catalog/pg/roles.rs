//! Users and roles as PostgreSQL's roles, and grants as its access control lists.
//!
//! What the server owns belongs to the role with the OID 10. An administrator sees that as its own role. Other users see it
//! as `pg_database_owner`, because a view can compare the owner with its reader to decide which rows it shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_auth::{AccessState, Grantee, Limit, Operation, Privilege, Resource};
use daybook_handle::{Definition, PUBLIC_SCHEMA};
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::{ObjectClass, limit_text};
use daybook_text::{PUBLIC, stored_name};

use super::oids::{hashed, int, name, oid, schema_oid};
use crate::authorize::privileges::default_grants::default_grants;
use crate::plan::catalog::RelationInfo;
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, integer, list, text, texts};
use crate::plan::names::SessionNames;

pub(super) const OWNER: i32 = 10;
/// The owner of what the server owns, as ordinary users see it.
pub(crate) const OWNER_NAME: &str = "pg_database_owner";

/// The roles that a session sees: all with DESCRIBE on the cluster, and otherwise its own and those that its catalogs name.
#[derive(Clone, Debug)]
pub(crate) struct Roles {
    oids: BTreeMap<String, i32>,
    current: String,
    /// The name of the role with the OID 10.
    server: String,
    /// The users and roles whose attributes and memberships the session may see.
    detailed: BTreeSet<String>,
    state: Arc<AccessState>,
    definitions: Arc<SqlCatalog>,
}

impl Roles {
    pub fn of(names: &SessionNames) -> Self {
        let identity = &names.privileges.identity;
        let state = names.shared.access.state();
        let current = names.settings.current_user().to_owned();
        let server = if identity.is_administrator() { current.clone() } else { OWNER_NAME.to_owned() };

        let own = [current.as_str(), names.settings.session_user()].map(str::to_owned);
        let mut detailed: BTreeSet<String> = own.into_iter().chain(identity.roles()).collect();
        if identity.allows(Operation::Describe, Resource::CLUSTER) {
            detailed.extend(state.users().map(|(name, _)| name).chain(state.roles()).cloned());
            detailed.extend(state.memberships().map(|(_, member)| member.clone()));
        }

        let mut all = detailed.clone();
        let schemas = crate::plan::catalog::schemas(names);
        let schemas = schemas.iter().filter_map(|schema| names.definitions.schema(schema)).map(|schema| &**schema);
        let visible = names.definitions.all().filter(|each| names.privileges.sees(each)).map(|each| each.stored());
        for definition in visible.chain(schemas) {
            all.extend(definition.owner.clone());
            all.extend(definition.grants.keys().filter_map(Grantee::name).map(str::to_owned));
        }

        let mut oids = BTreeMap::from([(server.clone(), OWNER)]);
        let mut taken = BTreeSet::new();
        for role in all.into_iter().filter(|role| *role != server) {
            let mut oid = hashed("pg_roles", &role).cast_signed();
            while !taken.insert(oid) {
                oid -= 1;
            }
            oids.insert(role, oid);
        }
        Self { oids, current, server, detailed, state, definitions: Arc::clone(&names.definitions) }
    }

    /// The OID of `role`, or 0 if the session does not see that role.
    pub fn oid(&self, role: &str) -> i32 {
        self.oids.get(role).copied().unwrap_or_default()
    }

    pub fn by_oid(&self) -> BTreeMap<i32, String> {
        self.oids.iter().map(|(name, oid)| (*oid, name.clone())).collect()
    }

    /// The stored definition of `relation`, or `None` for a relation of the system.
    pub fn definition_of(&self, relation: &RelationInfo) -> Option<&Definition> {
        self.definitions.get(&stored_name(Some(&relation.schema_name), &relation.name)).map(|found| found.stored())
    }

    /// The name of the owner of `definition`. The server owns an object of the system, for which it is `None`.
    pub fn owner<'a>(&'a self, definition: Option<&'a Definition>) -> &'a str {
        definition.and_then(|found| found.owner.as_deref()).unwrap_or(&self.server)
    }

    /// A value such as `relacl`. As in PostgreSQL, it is null while only the owner has privileges.
    pub fn acl(&self, definition: Option<&Definition>) -> ScalarValue {
        let null = || ScalarValue::new_null_list(DataType::Utf8, true, 1);
        let Some(found) = definition.filter(|found| !found.grants.is_empty()) else { return null() };
        let Some(class) = ObjectClass::of(found.kind) else { return null() };

        let owner = self.owner(definition);
        let mut grants = found.grants.clone();
        grants.remove(&Grantee::Named(owner.to_owned()));
        if found.name == PUBLIC_SCHEMA {
            grants.entry(Grantee::Public).or_default().insert(Privilege::Usage);
        }

        let item = |grantee: Option<&str>, granted: &BTreeSet<Privilege>| acl_item(class, grantee, granted, owner);
        let mut items = vec![item(Some(owner), &class.privileges().iter().copied().collect())];
        items.extend(grants.iter().map(|(grantee, granted)| item(grantee.name(), granted)));
        ScalarValue::List(ScalarValue::new_list_nullable(&items, &DataType::Utf8))
    }

    /// `nspacl`. Every user may use the schema `public`, so its list is never null.
    pub fn schema_acl(&self, name: &str, schema: Option<&Definition>) -> ScalarValue {
        if name != PUBLIC || schema.is_some_and(|found| !found.grants.is_empty()) {
            return self.acl(schema);
        }
        let owner = in_acl(self.owner(schema));
        let items = [format!("{owner}=UC/{owner}"), format!("=U/{owner}")].map(texts);
        ScalarValue::List(ScalarValue::new_list_nullable(&items, &DataType::Utf8))
    }

    fn is_administrator(&self, role: &str) -> bool {
        (role == self.current && role == self.server)
            || (self.detailed.contains(role) && self.state.user(role).is_some_and(|user| user.administrator))
    }

    fn limits(&self, role: &str) -> Option<&BTreeMap<Limit, u64>> {
        self.state.limits().get(role).filter(|_| self.detailed.contains(role))
    }

    fn connection_limit(&self, role: &str) -> i32 {
        let max = self.limits(role).and_then(|limits| limits.get(&Limit::Connections));
        max.and_then(|max| i32::try_from(*max).ok()).unwrap_or(-1)
    }

    /// The limits that `rolconnlimit` does not show, as `name=value`.
    fn config(&self, role: &str) -> ScalarValue {
        let limits = self.limits(role).into_iter().flatten();
        let shown = limits.filter(|(limit, _)| **limit != Limit::Connections || self.connection_limit(role) < 0);
        let items =
            Vec::from_iter(shown.map(|(limit, value)| texts(format!("{limit}={}", limit_text(*limit, *value)))));
        if items.is_empty() {
            return ScalarValue::new_null_list(DataType::Utf8, true, 1);
        }
        ScalarValue::List(ScalarValue::new_list_nullable(&items, &DataType::Utf8))
    }

    fn can_log_in(&self, role: &str) -> bool {
        role != OWNER_NAME && !self.state.is_role(role)
    }
}

pub(super) fn pg_roles(names: &SessionNames) -> SystemTable {
    let mut fields = vec![oid("oid"), name("rolname")];
    let flags = ["rolsuper", "rolinherit", "rolcreaterole", "rolcreatedb", "rolcanlogin", "rolreplication"];
    fields.extend(flags.map(boolean));
    fields.extend([integer("rolconnlimit"), text("rolpassword"), text("rolvaliduntil")]);
    fields.extend([boolean("rolbypassrls"), list("rolconfig")]);

    of_roles(names, fields, |roles| {
        let row = |(role, oid): (&String, &i32)| {
            let mut row = vec![int(*oid), texts(role)];
            let flags = [roles.is_administrator(role), true, false, false, roles.can_log_in(role), false];
            row.extend(flags.map(ScalarValue::from));
            row.extend([
                int(roles.connection_limit(role)),
                ScalarValue::Null,
                ScalarValue::Null,
                roles.is_administrator(role).into(),
                roles.config(role),
            ]);
            row
        };
        roles.oids.iter().map(row).collect()
    })
}

pub(super) fn pg_user(names: &SessionNames) -> SystemTable {
    let mut fields = vec![name("usename"), oid("usesysid")];
    fields.extend(["usecreatedb", "usesuper", "userepl", "usebypassrls"].map(boolean));
    fields.extend([text("passwd"), text("valuntil"), list("useconfig")]);

    of_roles(names, fields, |roles| {
        let row = |(role, oid): (&String, &i32)| {
            let mut row = vec![texts(role), int(*oid)];
            row.extend(
                [false, roles.is_administrator(role), false, roles.is_administrator(role)].map(ScalarValue::from),
            );
            row.extend([ScalarValue::Null, ScalarValue::Null, roles.config(role)]);
            row
        };
        roles.oids.iter().filter(|(role, _)| roles.can_log_in(role)).map(row).collect()
    })
}

pub(super) fn pg_auth_members(names: &SessionNames) -> SystemTable {
    let mut fields = vec![oid("roleid"), oid("member"), oid("grantor")];
    fields.extend(["admin_option", "inherit_option", "set_option"].map(boolean));

    of_roles(names, fields, |roles| {
        let row = |(role, member): (&String, &String)| {
            vec![int(roles.oid(role)), int(roles.oid(member)), int(OWNER), false.into(), true.into(), true.into()]
        };
        let is_shown =
            |(role, member): &(&String, &String)| roles.detailed.contains(*role) && roles.detailed.contains(*member);
        roles.state.memberships().filter(is_shown).map(row).collect()
    })
}

/// Builds `pg_default_acl`, which has the same default privileges as `daybook.grants`.
pub(super) fn pg_default_acl(names: &SessionNames) -> SystemTable {
    let fields = vec![oid("oid"), oid("defaclrole"), oid("defaclnamespace"), text("defaclobjtype"), list("defaclacl")];
    let names = names.clone();
    SystemTable::new(fields, move || {
        let names = names.now();
        let roles = Roles::of(&names);
        let identity = &names.privileges.identity;
        let sees_all = identity.allows(Operation::Describe, Resource::CLUSTER);

        let mut lists = BTreeMap::<_, Vec<ScalarValue>>::new();
        for each in
            default_grants(&names.definitions).iter().filter(|each| sees_all || identity.has_role(&each.creator))
        {
            let class = match each.class {
                ObjectClass::Function => "f",
                ObjectClass::Schema => "n",
                _ => "r",
            };
            let key = (roles.oid(&each.creator), each.schema.as_deref().map_or(0, schema_oid), class);
            let item = acl_item(each.class, each.grantee.name(), &each.privileges, &each.creator);
            lists.entry(key).or_default().push(item);
        }

        let row = |((role, schema, class), items): ((i32, i32, &str), Vec<ScalarValue>)| {
            let own = hashed("pg_default_acl", &format!("{role} {schema} {class}")).cast_signed();
            let items = ScalarValue::List(ScalarValue::new_list_nullable(&items, &DataType::Utf8));
            vec![int(own), int(role), int(schema), texts(class), items]
        };
        Ok(lists.into_iter().map(row).collect())
    })
}

fn of_roles(names: &SessionNames, fields: Vec<Field>, rows: fn(&Roles) -> Vec<Row>) -> SystemTable {
    let names = names.clone();
    SystemTable::new(fields, move || Ok(rows(&Roles::of(&names.now()))))
}

/// `acldefault`: the privileges on a new object. `kind` is PostgreSQL's letter for the kind of object.
pub(crate) fn default_acl(kind: &str, owner: &str) -> Vec<String> {
    let (of_public, of_owner) = match kind {
        "r" => ("", "arwdDxt"),
        "s" => ("", "rwU"),
        "n" => ("", "UC"),
        "f" => ("X", "X"),
        "T" | "l" => ("U", "U"),
        _ => ("", ""),
    };
    let owner = in_acl(owner);
    let items = [("", of_public), (owner.as_str(), of_owner)].into_iter().filter(|(_, letters)| !letters.is_empty());
    items.map(|(grantee, letters)| format!("{grantee}={letters}/{owner}")).collect()
}

/// One item of an access control list, in PostgreSQL's text form. Without a `grantee`, it is for PUBLIC.
fn acl_item(class: ObjectClass, grantee: Option<&str>, granted: &BTreeSet<Privilege>, grantor: &str) -> ScalarValue {
    let letters: String = class.privileges().iter().filter(|each| granted.contains(*each)).map(letter).collect();
    texts(format!("{}={letters}/{}", grantee.map(in_acl).unwrap_or_default(), in_acl(grantor)))
}

fn letter(privilege: &Privilege) -> char {
    match privilege {
        Privilege::Select => 'r',
        Privilege::Insert => 'a',
        Privilege::Update => 'w',
        Privilege::Delete => 'd',
        Privilege::Truncate => 'D',
        Privilege::References => 'x',
        Privilege::Trigger => 't',
        Privilege::Usage => 'U',
        Privilege::Create => 'C',
        Privilege::Execute => 'X',
    }
}

fn in_acl(role: &str) -> String {
    let is_plain = role.chars().all(|character| character.is_ascii_alphanumeric() || character == '_');
    if is_plain { role.to_owned() } else { format!("\"{}\"", role.replace('"', "\"\"")) }
}
