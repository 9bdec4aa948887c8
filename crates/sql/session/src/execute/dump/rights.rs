//! Writes the part of `SHOW DUMP` that restores who may do what: users, roles, access rules, grants and owners.
//! `dump.rs` chooses the order of these parts, so that a restore never allows more than the original server did.
//!
//! This file extends `Dump` (in `dump.rs`), the script that is being written. `definitions` is the catalog, and
//! `access` has the users, roles and access rules, which are Kafka's ACLs. `statement` and `comment` append to the
//! script. Password verifiers are included only `with_secrets`. `is_project` is set if the script becomes the files
//! that `daybook apply` deploys.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_auth::{Acl, Grantee, PatternType, Privilege, ResourceType, ScramMechanism, ScramVerifier};
use daybook_handle::PUBLIC_SCHEMA;
use daybook_sql_catalog::CatalogItem;
use daybook_statement::{ObjectClass, limit_text};
use daybook_text::quote_identifier;

use super::{Dump, literal};
use crate::authorize::privileges::default_grants::default_grants;
use crate::plan::catalog::pg::OWNER_NAME;

impl Dump<'_> {
    /// The administrator who restores the dump can be among the users. `IF NOT EXISTS` leaves its password as it is.
    pub(super) fn users_and_roles(&mut self) {
        let access = self.access;
        let mut users = Vec::from_iter(access.users());
        users.sort_by_key(|(_, user)| !user.administrator);

        for (name, user) in users {
            let verifier = user.verifiers.get(&ScramMechanism::Sha256).filter(|_| self.with_secrets);
            let password = verifier.map(|verifier| format!(" PASSWORD '{}'", verifier_text(verifier)));
            let options = [if user.administrator { " SUPERUSER" } else { "" }, password.as_deref().unwrap_or_default()];
            self.statement(&format!("CREATE USER IF NOT EXISTS {}{}", quote_identifier(name), options.concat()));
        }
        for role in access.roles() {
            self.statement(&format!("CREATE ROLE IF NOT EXISTS {}", quote_identifier(role)));
        }
        for (name, limits) in access.limits() {
            for (limit, value) in limits {
                let value = limit_text(*limit, *value);
                self.statement(&format!("ALTER ROLE {} SET {limit} = '{value}'", quote_identifier(name)));
            }
        }
        for (role, member) in access.memberships() {
            self.statement(&format!("GRANT {} TO {}", quote_identifier(role), quote_identifier(member)));
        }
    }

    /// Denials come first.
    pub(super) fn rules(&mut self) {
        let access = self.access;
        let mut rules = Vec::from_iter(access.acls());
        rules.sort_by_key(|rule| (rule.permission, *rule));

        for rule in rules {
            // `CREATE ACL` refuses a rule that matches nothing, which would stop the restore.
            let checks = &self.session.shared.access;
            if checks.check_new_rule(rule).is_ok() && checks.resolve_rule(rule.clone()).is_ok() {
                self.statement(&rule_text(rule));
            } else {
                self.comment(&format!("This rule is omitted, because it matches nothing: {rule}"));
            }
        }
    }

    pub(super) fn grants(&mut self, item: &CatalogItem) {
        let Some(class) = ObjectClass::of(item.kind) else { return };
        for (grantee, privileges) in &item.grants {
            let object = format!("{} {}", class.word().to_uppercase(), self.name_of(item));
            self.statement(&grant_text(privileges, &object, grantee));
        }
    }

    pub(super) fn default_privileges(&mut self) {
        for grant in default_grants(self.definitions) {
            let schema = grant.schema.map(|schema| format!(" IN SCHEMA {}", quote_identifier(&schema)));
            let objects = format!("{}S", grant.class.word().to_uppercase());
            self.statement(&format!(
                "ALTER DEFAULT PRIVILEGES FOR ROLE {}{} {}",
                quote_identifier(&grant.creator),
                schema.unwrap_or_default(),
                grant_text(&grant.privileges, &objects, &grant.grantee)
            ));
        }
    }

    /// Adds `OWNER TO`. A definition without an owner belongs to the server, whose name is `OWNER_NAME`. If clients
    /// sign in, that is stated too, because the administrator who restores the dump would otherwise become the owner.
    pub(super) fn owner(&mut self, item: &CatalogItem) {
        let has_users = self.session.shared.access.has_identities() && !self.is_project;
        let server = (item.name != PUBLIC_SCHEMA && has_users).then_some(OWNER_NAME);
        if let Some(owner) = item.owner.as_deref().or(server) {
            self.statement(&format!("ALTER {} OWNER TO {}", self.object(item), quote_identifier(owner)));
        }
    }
}

fn grant_text(privileges: &BTreeSet<Privilege>, object: &str, grantee: &Grantee) -> String {
    let privileges = Vec::from_iter(privileges.iter().map(|privilege| privilege.name())).join(", ");
    format!(
        "GRANT {privileges} ON {object} TO {}",
        grantee.name().map_or_else(|| "PUBLIC".to_owned(), quote_identifier)
    )
}

fn rule_text(Acl { resource_type, pattern, name, principal, host, operation, permission }: &Acl) -> String {
    // The name of a view is read like an identifier.
    let name = match resource_type {
        ResourceType::View if name.contains('"') => name.replace('"', "\"\""),
        ResourceType::View if name.contains(char::is_uppercase) => quote_identifier(name),
        _ => name.clone(),
    };
    let mut words = vec![format!("CREATE ACL {permission} {operation} ON {resource_type}").to_uppercase()];
    words.extend((*pattern == PatternType::Prefixed).then(|| "PREFIX".to_owned()));
    words.push(format!("{} TO {}", literal(&name), literal(principal.strip_prefix("User:").unwrap_or(principal))));
    words.extend((host != "*").then(|| format!("FROM HOST {}", literal(host))));
    words.join(" ")
}

/// The form of PostgreSQL.
fn verifier_text(ScramVerifier { iterations, salt, stored_key, server_key }: &ScramVerifier) -> String {
    let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(|bytes| STANDARD.encode(bytes));
    format!("SCRAM-SHA-256${iterations}:{salt}${stored_key}:{server_key}")
}
