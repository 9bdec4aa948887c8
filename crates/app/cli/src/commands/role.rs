//! `daybook role` creates, lists, describes and deletes roles, and changes their members, through the HTTP API. A role
//! is a named set of rights. Its access rules and SQL privileges apply to all its members, in all protocols.

use clap::{Args, Subcommand};
use daybook_client::http::Client;
use daybook_client::output::Column::Text;
use daybook_client::output::{TextTable, print_json, print_line};
use daybook_client::session::Session;
use daybook_http_api::access::RoleDocument;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct RoleArguments {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Create a role. Its rules and privileges apply to its members.
    Create {
        /// Name of the role.
        name: String,
    },
    /// Make users or roles members of a role.
    Grant(Members),
    /// Remove members from a role.
    Revoke(Members),
    /// Delete a role with its privileges and the rules that allow it something.
    Delete {
        /// Name of the role.
        name: String,
    },
    /// List the roles and their members.
    List,
    /// Show a role with its access rules and SQL privileges, including those that it has as a member of roles.
    Describe {
        /// Name of the role.
        name: String,
    },
}

#[derive(Debug, Args)]
struct Members {
    /// Name of the role.
    name: String,
    /// Names of users or roles.
    #[arg(required = true)]
    members: Vec<String>,
}

pub fn run(session: &Session, arguments: RoleArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    let (verb, path, name, mut body) = match arguments.command {
        RoleCommand::List => return list(session, &client),
        RoleCommand::Describe { name } => return super::acl::describe_principal(session, &client, "role", &name),
        RoleCommand::Create { name } => ("created", "/roles", name, json!({})),
        RoleCommand::Grant(Members { name, members }) => ("granted", "/roles/members", name, json!({ "add": members })),
        RoleCommand::Revoke(Members { name, members }) => {
            ("revoked", "/roles/members", name, json!({ "remove": members }))
        }
        RoleCommand::Delete { name } => ("deleted", "/roles/delete", name, json!({})),
    };

    body["name"] = json!(name);
    let answer: Value = client.post(path, &body.to_string())?;
    if session.is_json { print_json(&answer) } else { print_line(&format!("{verb} role {name}")) }
}

fn list(session: &Session, client: &Client) -> anyhow::Result<()> {
    let roles: Vec<RoleDocument> = client.get("/roles")?;
    if session.is_json {
        return print_json(&roles);
    }

    let mut table = TextTable::new(&[Text("NAME"), Text("MEMBERS")]);
    for role in roles {
        table.row([role.name, role.members.join(", ")]);
    }
    table.print()
}
