//! Finds the changes of users, rights, topics, schemas and definitions that a promotion has lost.
//!
//! It describes a state as named *facts*, one for each such item. The promoted standby stores a hash of each, and a
//! returning member compares its own facts with those. Each fact also says whether it allows or restricts access, so
//! that the operator is warned of a lost revocation.
//!
//! In a *promotion*, a *standby* (a member in a second region) takes over after the primary region has failed, and the
//! writes that it had not received are lost. *Definitions* are the named SQL objects, such as tables, views, sources
//! and sinks. For example, a rule that allows Ada to read a topic is a fact. If the promoted standby has it and the
//! returning member does not, its removal was lost, and Ada can read again.

use std::collections::BTreeMap;

use daybook_command::{DefinitionKind, Permission};
use daybook_handle::Definition;
use daybook_sql_catalog::{FORCED_ROW_SECURITY_KEY, ROW_SECURITY_KEY, without_attributes};
use daybook_state::apply::DerivedState;
use daybook_types::codec::Codec;
use xxhash_rust::xxh3::xxh3_64;

use super::LostChange;

/// The effect of each fact and a hash of its value, by its name.
pub(super) type Fingerprints = BTreeMap<String, (Effect, u64)>;

/// What a fact means for the rights of users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub(super) enum Effect {
    #[codec(tag = 0)]
    Neutral,
    #[codec(tag = 1)]
    Allows,
    #[codec(tag = 2)]
    Restricts,
    /// A policy can do either.
    #[codec(tag = 3)]
    Both,
}

#[derive(Default)]
struct Facts {
    fingerprints: Fingerprints,
    /// Omits those that can contain a secret.
    values: BTreeMap<String, String>,
}

pub(super) fn fingerprints(state: &DerivedState) -> Fingerprints {
    Facts::of(state).fingerprints
}

/// The changes that lead from `before` to `state`.
pub(super) fn changes_since(before: &Fingerprints, state: &DerivedState) -> Vec<LostChange> {
    let now = Facts::of(state);
    let removed = before.iter().filter(|(name, _)| !now.fingerprints.contains_key(*name));
    let written = now.fingerprints.iter().filter(|(name, fact)| before.get(*name) != Some(*fact));

    let describe = |(name, (effect, _)): (&String, &(Effect, u64))| {
        let (action, is_revocation) = match (before.contains_key(name), now.fingerprints.contains_key(name)) {
            (false, _) => ("created", matches!(effect, Effect::Restricts | Effect::Both)),
            (true, true) => ("changed", *effect != Effect::Neutral),
            (true, false) => ("removed", matches!(effect, Effect::Allows | Effect::Both)),
        };
        let value = now.values.get(name).cloned().unwrap_or_default();
        LostChange { action: action.to_owned(), object: name.clone(), value, is_revocation }
    };
    removed.chain(written).map(describe).collect()
}

/// Removes the last line of a stored text if it is a comment with JSON, as for a materialized view or a captured table.
/// The server changes that line by itself, for example in an erasure, so the operator need not repeat such a change.
fn statement_of(text: &str) -> &str {
    match text.rsplit_once('\n') {
        Some((statement, last)) if last.starts_with("-- ") && last.ends_with('}') => statement,
        _ => text,
    }
}

impl Facts {
    fn of(state: &DerivedState) -> Self {
        let mut facts = Self::default();
        facts.add_access(state);

        let definitions = state.definitions().borrow().clone();
        definitions.all().chain([definitions.public_schema()]).for_each(|definition| facts.add_definition(definition));

        for topic in state.catalog().topics().filter(|topic| !topic.settings.internal) {
            let mut parts = vec![format!("id {}, partitions {}", topic.id, topic.partitions)];
            parts.extend(topic.configs.iter().map(|(name, value)| format!("{name}={value}")));
            facts.add_shown(format!("topic {}", topic.name), Effect::Neutral, parts.join(", "));
        }

        state.inspect_schemas(|subjects| {
            for (subject, versions) in subjects.all() {
                for version in versions.iter().filter(|version| !version.is_deleted) {
                    let text = subjects.schema(version.id).map(|stored| stored.schema.text.clone()).unwrap_or_default();
                    facts.add_shown(format!("schema {} of subject {subject}", version.id.0), Effect::Neutral, text);
                }
            }
        });
        facts
    }

    fn add_access(&mut self, state: &DerivedState) {
        let access = state.access();
        if access.has_users() {
            self.add("the requirement to sign in".to_owned(), Effect::Restricts, &[]);
        }

        for (name, user) in access.users() {
            self.add(format!("user {name}"), Effect::Allows, &[]);
            if user.administrator {
                self.add(format!("administrator right of user {name}"), Effect::Allows, &[]);
            }
            if !user.verifiers.is_empty() {
                let keys: Vec<_> = user.verifiers.values().map(|verifier| &verifier.stored_key[..]).collect();
                self.add(format!("password of user {name}"), Effect::Allows, &keys.concat());
            }
        }
        for (id, token) in access.tokens() {
            self.add(format!("token {id} of user {}", token.user), Effect::Allows, &[]);
        }
        for role in access.roles() {
            self.add(format!("role {role}"), Effect::Allows, &[]);
        }
        for (role, member) in access.memberships() {
            // Rules that deny, and restrictive policies, can also name a role.
            self.add(format!("membership of {member} in role {role}"), Effect::Both, &[]);
        }
        for acl in access.acls() {
            let effect = if acl.permission == Permission::Allow { Effect::Allows } else { Effect::Restricts };
            self.add(format!("rule {acl}"), effect, &[]);
        }
    }

    fn add_definition(&mut self, definition: &Definition) {
        let name = format!("{} {}", definition.kind, definition.name);
        match definition.kind {
            DefinitionKind::Source | DefinitionKind::Sink | DefinitionKind::Connection => {
                self.add(name.clone(), Effect::Neutral, definition.text.as_bytes());
            }
            DefinitionKind::Policy => self.add_statement(name.clone(), Effect::Both, &definition.text),
            _ => self.add_statement(name.clone(), Effect::Neutral, statement_of(&definition.text)),
        }

        if let Some(owner) = &definition.owner {
            self.add_shown(format!("owner of {name}"), Effect::Allows, owner.clone());
        }

        // The roles of a policy are stored as grants on it.
        let effect = if definition.kind == DefinitionKind::Policy { Effect::Both } else { Effect::Allows };
        for (grantee, privileges) in &definition.grants {
            for privilege in privileges {
                self.add(format!("grant of {privilege} on {name} to {grantee}"), effect, &[]);
            }
        }

        for (key, value) in &definition.properties {
            // Only a key that names roles, such as that of default privileges, has control characters.
            let effect = match key.as_str() {
                ROW_SECURITY_KEY | FORCED_ROW_SECURITY_KEY => Effect::Restricts,
                _ if key.contains(char::is_control) => Effect::Allows,
                _ => Effect::Neutral,
            };
            self.add(format!("{} of {name}", key.replace(char::is_control, " ")), effect, value.as_bytes());
        }
    }

    fn add(&mut self, name: String, effect: Effect, value: &[u8]) {
        self.fingerprints.insert(name, (effect, xxh3_64(value)));
    }

    /// The attributes of a definition are compared, because they say what its names mean. They are not shown.
    fn add_statement(&mut self, name: String, effect: Effect, text: &str) {
        self.add(name.clone(), effect, text.as_bytes());
        self.values.insert(name, without_attributes(text).to_owned());
    }

    fn add_shown(&mut self, name: String, effect: Effect, value: String) {
        self.add(name.clone(), effect, value.as_bytes());
        self.values.insert(name, value);
    }
}
