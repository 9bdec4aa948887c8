//! Describes changes of definitions (tables, views and other objects in the catalog) for the audit topic, in which
//! administrators can see who has created, altered or dropped what. The records are prepared before a change is
//! proposed, and are written with its outcome. Creating or deleting the topic of a table is recorded too.

use std::fmt::Display;

use daybook_auth::{Identity, Resource};
use daybook_command::{Command, DefinitionChange, DefinitionKind, Privilege};
use daybook_handle::{Definition, KEPT_TOPIC_KEY, OWN_TOPIC_KEY, SQL_ONLY_TOPIC_KEY};
use daybook_sql_catalog::{CatalogItem, RefreshStatus};
use daybook_types::Lsn;

use crate::context::engine_context::EngineContext;
use crate::execute::session_state::SessionState;

/// One record, which is written when the outcome of the change is known.
pub(super) struct AuditedChange {
    action: String,
    name: String,
    /// The new definition, as the catalog shows it, or what else has changed.
    text: Option<String>,
}

pub(super) fn audited_changes(session: &SessionState, command: Command) -> Vec<AuditedChange> {
    let mut changes = match command {
        Command::CreateDefinition(create) => vec![DefinitionChange::Create(create)],
        Command::AlterDefinition(alter) => vec![DefinitionChange::Alter(alter)],
        Command::DropDefinition(drop) => vec![DefinitionChange::Drop(drop)],
        Command::ChangeDefinitions(all) => all.changes,
        other => return vec![AuditedChange::new(other.name(), String::new())],
    };

    // The record of a creation already names its user.
    changes.dedup_by(|next, first| match (next, first) {
        (DefinitionChange::SetOwner { name, owner, .. }, DefinitionChange::Create(create)) => {
            *name == create.name && owner.as_deref() == Some(session.privileges.identity.current_user())
        }
        _ => false,
    });

    let records = changes.into_iter().flat_map(|change| match change {
        DefinitionChange::Create(create) => {
            vec![with_text(&session.shared, "create", create.kind, create.name, create.text)]
        }
        DefinitionChange::Alter(alter) => vec![with_text(&session.shared, "alter", alter.kind, alter.name, alter.text)],
        DefinitionChange::Drop(drop) => {
            let cascade = if drop.cascade { " cascade" } else { "" };
            vec![AuditedChange::new(&format!("drop {}{cascade}", drop.kind), drop.name)]
        }
        DefinitionChange::Move { name, to } => {
            vec![AuditedChange::new("rename_from", name), AuditedChange::new("rename_to", to)]
        }
        DefinitionChange::SetOwner { name, owner, .. } => {
            vec![AuditedChange::with_detail("set_owner", name, owner.unwrap_or_default())]
        }
        DefinitionChange::Grant { name, grantee, privileges, .. } => {
            vec![AuditedChange::with_detail("grant", name, format!("{} TO {grantee}", listed(&privileges)))]
        }
        DefinitionChange::Revoke { name, grantee, privileges } => {
            vec![AuditedChange::with_detail("revoke", name, format!("{} FROM {grantee}", listed(&privileges)))]
        }
        DefinitionChange::SetProperty { key, .. }
            // These properties are the server's own marks on the topic of a table.
            if [OWN_TOPIC_KEY, KEPT_TOPIC_KEY, SQL_ONLY_TOPIC_KEY].contains(&key.as_str()) =>
        {
            vec![]
        }
        DefinitionChange::SetProperty { name, key, value, .. } => {
            let text = format!("{key} = {}", value.as_deref().unwrap_or("NULL"));
            vec![AuditedChange::with_detail("set_property", name, text)]
        }
        // A view that is refreshed on a schedule keeps the status of its last refresh in such counters.
        DefinitionChange::SetSequence { column, .. } if RefreshStatus::has_counter(&column) => vec![],
        DefinitionChange::SetSequence { name, column, .. } => {
            vec![AuditedChange::with_detail("set_sequence", name, column)]
        }
        DefinitionChange::ExpectId { .. } => vec![],
    });
    records.collect()
}

fn with_text(shared: &EngineContext, verb: &str, kind: DefinitionKind, name: String, text: String) -> AuditedChange {
    let definition = CatalogItem::new(Definition::new(kind, name, text, Lsn(0)));
    let kind = definition.shown_kind();
    let text = Some(definition.shown(&shared.options.source_kinds));
    AuditedChange { text, ..AuditedChange::new(&format!("{verb} {kind}"), definition.name.clone()) }
}

impl AuditedChange {
    pub fn new(action: &str, name: String) -> Self {
        Self { action: action.replace(' ', "_"), name, text: None }
    }

    fn with_detail(action: &str, name: String, text: String) -> Self {
        Self { text: Some(text), ..Self::new(action, name) }
    }

    pub fn record(&self, identity: &Identity, error: Option<&dyn Display>) {
        let resource = match self.action.rsplit('_').next() {
            Some("topic") => Resource::topic(&self.name),
            Some("sink") => Resource::sink(&self.name),
            _ => Resource::view(&self.name),
        };
        identity.audit_definition(&self.action, resource, self.text.as_deref(), error);
    }
}

fn listed(privileges: &[Privilege]) -> String {
    Vec::from_iter(privileges.iter().map(|privilege| privilege.name())).join(", ")
}
