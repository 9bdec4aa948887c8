//! Records what a project declared when it was last applied. A *project* is a folder of `CREATE` statements that
//! `daybook apply` deploys. If a statement disappears from the folder, its object is removed. This record ensures that
//! objects which were created by hand or by another project remain.
//!
//! Each definition has this record in a property, so it follows renames, backups and restores. A project can manage
//! parts of a definition that it has not declared, such as an index of a table that a source has created.

use std::collections::{BTreeMap, BTreeSet};

use daybook_auth::{Grantee, Operation, Privilege};
use daybook_command::DefinitionChange;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;
use serde::{Deserialize, Serialize};

use crate::authorize::policy_bypass::refuse_restricted_change;
use crate::authorize::privileges::Privileges;
use crate::execute::owner::must_be_owner;

/// The beginning of the property's key. It is followed by the name of the project.
pub(crate) const KEY_PREFIX: &str = "project ";

/// The parts of one definition that a project manages.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Managed {
    /// Whether the project has the statement that creates it.
    pub is_defined: bool,
    /// The stored names of the indexes that the project has declared.
    pub indexes: BTreeSet<String>,
    pub grants: BTreeSet<(Grantee, Privilege)>,
    /// The keys of its comments, options and switches.
    pub properties: BTreeSet<String>,
}

impl Managed {
    pub fn of(definition: &CatalogItem, project: &str) -> Self {
        let stored = definition.properties.get(&format!("{KEY_PREFIX}{project}"));
        stored.and_then(|stored| serde_json::from_str(stored).ok()).unwrap_or_default()
    }

    /// The name of the project that has created `definition`.
    pub fn project_of(definition: &CatalogItem) -> Option<&str> {
        let mut projects = definition.properties.keys().filter_map(|key| key.strip_prefix(KEY_PREFIX));
        projects.find(|project| Self::of(definition, project).is_defined)
    }

    /// Adds what the `changes` of a statement have set to the `declared` parts, which are listed by definition.
    pub fn note<'c>(declared: &mut BTreeMap<String, Self>, changes: impl Iterator<Item = &'c DefinitionChange>) {
        for change in changes {
            match change {
                DefinitionChange::Grant { name, grantee, privileges, .. } => {
                    let grants = privileges.iter().map(|privilege| (grantee.clone(), *privilege));
                    declared.entry(name.clone()).or_default().grants.extend(grants);
                }
                DefinitionChange::SetProperty { name, key, value: Some(_), .. } => {
                    declared.entry(name.clone()).or_default().properties.insert(key.clone());
                }
                _ => {}
            }
        }
    }

    /// The changes that remove the grants and properties that `declared` lacks, each with a description.
    pub fn removals(&self, declared: &Self, definition: &CatalogItem) -> Vec<(DefinitionChange, String)> {
        let name = || definition.name.clone();
        let mut removals = Vec::new();
        for (grantee, privilege) in self.grants.difference(&declared.grants) {
            if definition.grants.get(grantee).is_some_and(|granted| granted.contains(privilege)) {
                let described = format!("revoke {} from {}", privilege.name(), grantee.name().unwrap_or("PUBLIC"));
                let grantee = grantee.clone();
                removals.push((
                    DefinitionChange::Revoke { name: name(), grantee, privileges: vec![*privilege] },
                    described,
                ));
            }
        }

        for key in
            self.properties.difference(&declared.properties).filter(|key| definition.properties.contains_key(*key))
        {
            let removal =
                DefinitionChange::SetProperty { name: name(), key: key.clone(), value: None, must_exist: vec![] };
            removals.push((removal, format!("remove its {key}")));
        }
        removals
    }

    /// The change that stores this for `definition`.
    pub fn stored_in(&self, definition: &CatalogItem, project: &str) -> DefinitionChange {
        let value = (*self != Self::default()).then(|| serde_json::to_string(self).expect("plain values become JSON"));
        let key = format!("{KEY_PREFIX}{project}");
        DefinitionChange::SetProperty { name: definition.name.clone(), key, value, must_exist: Vec::new() }
    }
}

/// Fails if another project has created `definition`.
pub(crate) fn refuse_other_project(definition: &CatalogItem, project: &str) -> Result<(), SqlError> {
    let Some(other) = Managed::project_of(definition).filter(|other| *other != project) else { return Ok(()) };
    let message =
        format!("{} \"{}\" belongs to the project \"{other}\"", definition.shown_kind(), definition.shown_name());
    Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
        .with_hint("choose another name, or correct the name of this project in its project.toml"))
}

/// Fails unless the user may change the grants and the properties of `definition`.
pub(crate) fn authorize_management(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    definition: &CatalogItem,
    revokes: bool,
) -> Result<(), SqlError> {
    // A policy belongs to its table.
    let table = definition.as_policy().and_then(|(table, _)| definitions.get(table));
    let definition = table.map_or(definition, |table| table);
    if privileges.identity.is_administrator() || privileges.identity.owns(definition) {
        return Ok(());
    }

    if !privileges.permits_on(Operation::Alter, definition) || revokes && !privileges.may_grant(definition) {
        return Err(must_be_owner(privileges, definition));
    }
    refuse_restricted_change(privileges, definitions, &definition.name)
}
