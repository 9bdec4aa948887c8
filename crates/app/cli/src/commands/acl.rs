//! `daybook acl` adds, deletes and lists access rules, through the HTTP API.
//!
//! A rule allows or denies a user one operation on a resource, so a command with several operations and resources
//! creates one rule for each combination. The list for one user also shows the rules of its roles and its SQL
//! privileges. `daybook user describe` and `daybook role describe` print the same list.

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_auth::{Acl, Operation, PatternType, Permission, Resource, ResourceType};
use daybook_client::http::Client;
use daybook_client::output::Column::Text;
use daybook_client::output::{TextTable, print_fields, print_json, print_line};
use daybook_client::session::Session;
use daybook_http_api::access::{AclDocument, GrantDocument, RoleDocument};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct AclArguments {
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// Allow a user operations on resources.
    Allow(RuleArguments),
    /// Deny a user operations on resources, whatever other rules allow.
    Deny(RuleArguments),
    /// Delete rules that were added with the same arguments.
    Delete {
        #[command(flatten)]
        rules: RuleArguments,
        /// Delete rules that deny, instead of rules that allow.
        #[arg(long)]
        deny: bool,
    },
    /// List the rules.
    List {
        /// List all that this user may do: its rules, those of its roles, and their privileges on SQL objects.
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
struct RuleArguments {
    /// Name of the user, or * for all users.
    name: String,
    /// Separated by commas: read, write, create, delete, alter, describe, describe-configs, alter-configs or all.
    #[arg(required = true, value_delimiter = ',')]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// The rules apply to all names that start with the given ones.
    #[arg(long)]
    prefix: bool,
    /// The rules apply only to clients with this IP address.
    #[arg(long, value_name = "IP", default_value = "*")]
    host: String,
}

#[derive(Debug, Args)]
#[group(required = true)]
struct Resources {
    /// A topic, or * for all.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group, or * for all.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id, or * for all.
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
    /// A category of streams, or * for all.
    #[arg(long, value_name = "NAME")]
    category: Vec<String>,
    /// A SQL table or view, or * for all.
    #[arg(long, value_name = "NAME")]
    view: Vec<String>,
    /// A subject of the schema registry, or * for all.
    #[arg(long, value_name = "NAME")]
    subject: Vec<String>,
    /// A sink, or * for all.
    #[arg(long, value_name = "NAME")]
    sink: Vec<String>,
    /// An environment variable or a file that sinks use as a secret, or * for all.
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
}

pub fn run(session: &Session, arguments: AclArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    let acls = match arguments.command {
        AclCommand::Allow(rules) => rules.send(&client, "/acls", Permission::Allow)?,
        AclCommand::Deny(rules) => rules.send(&client, "/acls", Permission::Deny)?,
        AclCommand::Delete { rules, deny } => {
            let removed =
                rules.send(&client, "/acls/delete", if deny { Permission::Deny } else { Permission::Allow })?;
            ensure!(!removed.is_empty(), "no rule has exactly these arguments; `daybook acl list` shows the rules");
            removed
        }
        AclCommand::List { name: None } => client.get("/acls")?,
        AclCommand::List { name: Some(name) } => rights_of(&client, user_name(&name))?,
    };
    if session.is_json {
        return print_json(&acls);
    }
    print_rules(acls)
}

/// Prints a user or a role, followed by all that it may do.
pub(super) fn describe_principal(session: &Session, client: &Client, kind: &str, name: &str) -> anyhow::Result<()> {
    let all: Vec<Value> = client.get(&format!("/{kind}s"))?;
    let found = all.into_iter().find(|each| each["name"] == name);
    let mut found =
        found.with_context(|| format!("{kind} {name} does not exist; `daybook {kind} list` shows the {kind}s"))?;
    let rights = rights_of(client, name)?;

    if session.is_json {
        found["rights"] = json!(rights);
        return print_json(&found);
    }
    print_fields(&found)?;
    print_line("")?;
    print_rules(rights)
}

fn print_rules(acls: Vec<AclDocument>) -> anyhow::Result<()> {
    let mut table =
        TextTable::new(&["PRINCIPAL", "PERMISSION", "OPERATION", "TYPE", "PATTERN", "NAME", "HOST"].map(Text));
    for acl in acls {
        table.row([acl.principal, acl.permission, acl.operation, acl.resource_type, acl.pattern, acl.name, acl.host]);
    }
    table.print()
}

/// A privilege on a SQL object is shown like a rule, with the permission `grant`.
fn rights_of(client: &Client, user: &str) -> anyhow::Result<Vec<AclDocument>> {
    let roles: Vec<RoleDocument> = client.get("/roles")?;
    let mut names = vec![user];
    while let Some(role) = roles.iter().find(|role| {
        !names.contains(&role.name.as_str()) && role.members.iter().any(|each| names.contains(&each.as_str()))
    }) {
        names.push(&role.name);
    }
    let principals: Vec<_> = names.into_iter().chain(["*"]).map(Acl::principal_of).collect();

    let mut rights: Vec<AclDocument> = client.get("/acls")?;
    let grants: Vec<GrantDocument> = client.get("/grants")?;
    rights.extend(grants.into_iter().map(|grant| AclDocument {
        principal: Acl::principal_of(&grant.grantee),
        permission: "grant".to_owned(),
        operation: grant.privilege,
        resource_type: grant.kind,
        pattern: "object".to_owned(),
        name: grant.name,
        host: "*".to_owned(),
    }));
    rights.retain(|right| principals.contains(&right.principal));
    Ok(rights)
}

impl RuleArguments {
    fn send(self, client: &Client, path: &str, permission: Permission) -> anyhow::Result<Vec<AclDocument>> {
        let Resources { topic, group, transactional_id, category, view, sink, secret, subject, cluster } =
            &self.resources;
        let named = [
            (ResourceType::Topic, topic),
            (ResourceType::Group, group),
            (ResourceType::TransactionalId, transactional_id),
            (ResourceType::Category, category),
            (ResourceType::View, view),
            (ResourceType::Sink, sink),
            (ResourceType::Secret, secret),
            (ResourceType::Subject, subject),
        ];
        let resources = named
            .into_iter()
            .flat_map(|(resource_type, names)| names.iter().map(move |name| Resource { resource_type, name }));
        let pattern = if self.prefix { PatternType::Prefixed } else { PatternType::Literal };
        let mut documents = Vec::new();
        for resource in resources.chain(cluster.then_some(Resource::CLUSTER)) {
            for operation in &self.operations {
                let acl = Acl {
                    pattern,
                    permission,
                    host: self.host.clone(),
                    ..resource.allow(user_name(&self.name), *operation)
                };
                documents.push(AclDocument::from(&acl));
            }
        }
        Ok(client.post(path, &serde_json::to_string(&documents)?)?)
    }
}

/// Also accepts a principal, as the list shows it.
fn user_name(text: &str) -> &str {
    text.strip_prefix("User:").unwrap_or(text)
}
