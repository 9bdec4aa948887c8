//! `daybook user` creates, changes, lists and deletes users, through the HTTP API. With `--data`, it changes the
//! directory of a stopped node instead, for example after the administrator's password was lost.
//!
//! A new password is never an argument, because other users of the machine can read those.

use std::io::{BufRead, IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use console::Term;
use daybook_client::http::Client;
use daybook_client::output::Column::Text;
use daybook_client::output::{TextTable, print_json, print_line};
use daybook_client::session::{Session, block_on};
use daybook_http_api::access::{UserChange, UserDocument};
use serde_json::{Value, json};

use crate::commands::config::{CONFIG_VARIABLE, SettingFlags};

/// More than the longest password, so that a longer one is refused and not truncated.
const INPUT_BYTES_MAX: u64 = 4096;

#[derive(Debug, Args)]
pub struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Create a user, and ask for its password. Once a user exists, clients must sign in.
    Create {
        #[command(flatten)]
        change: ChangeArguments,
        /// The user signs in only with tokens or certificates.
        #[arg(long, conflicts_with = "password_stdin")]
        no_password: bool,
    },
    /// Ask for a new password, which ends the connections that used the old one, or change the administrator flag.
    Alter {
        #[command(flatten)]
        change: ChangeArguments,
        /// Make the user an ordinary user.
        #[arg(long, conflicts_with = "admin")]
        no_admin: bool,
    },
    /// Delete a user with its tokens and the rules that allow it something.
    Delete {
        /// Name of the user.
        name: String,
    },
    /// List the users.
    List,
    /// Show a user with its access rules and SQL privileges, including those that it has as a member of roles.
    Describe {
        /// Name of the user.
        name: String,
    },
}

#[derive(Debug, Args)]
struct ChangeArguments {
    /// Name of the user.
    name: String,
    /// Make the user an administrator, who may do everything.
    #[arg(long)]
    admin: bool,
    /// Read the new password from the first line of standard input.
    #[arg(long)]
    password_stdin: bool,
    /// Change this data directory of a stopped single node, without signing in.
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// TOML file with the settings of that node.
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: Option<PathBuf>,
}

pub fn run(session: &Session, arguments: UserArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    let (verb, name) = match arguments.command {
        UserCommand::List => return list(session, &client),
        UserCommand::Describe { name } => return super::acl::describe_principal(session, &client, "user", &name),
        UserCommand::Create { change, no_password } => {
            let password = (!no_password).then(|| change.read_password()).transpose()?;
            change.send(&client, false, password, Some(change.admin))?;
            ("created", change.name)
        }
        UserCommand::Alter { change, no_admin } => {
            let administrator = (change.admin || no_admin).then_some(change.admin);
            let password =
                (change.password_stdin || administrator.is_none()).then(|| change.read_password()).transpose()?;
            change.send(&client, true, password, administrator)?;
            ("altered", change.name)
        }
        UserCommand::Delete { name } => {
            client.post::<Value>("/users/delete", &json!({ "name": name }).to_string())?;
            ("deleted", name)
        }
    };
    if session.is_json { print_json(&json!({ "name": name })) } else { print_line(&format!("{verb} user {name}")) }
}

fn list(session: &Session, client: &Client) -> anyhow::Result<()> {
    let users: Vec<UserDocument> = client.get("/users")?;
    if session.is_json {
        return print_json(&users);
    }
    let mut table = TextTable::new(&[Text("NAME"), Text("ROLE"), Text("PASSWORD FOR")]);
    for user in users {
        let role = if user.administrator { "administrator" } else { "user" };
        table.row([user.name, role.to_owned(), user.mechanisms.join(", ")]);
    }
    table.print()
}

impl ChangeArguments {
    fn send(
        &self,
        client: &Client,
        must_exist: bool,
        password: Option<String>,
        administrator: Option<bool>,
    ) -> anyhow::Result<()> {
        let change = UserChange { name: self.name.clone(), password, administrator };
        if self.data.is_some() {
            let settings = SettingFlags::of_directory(self.config.clone(), self.data.clone()).resolve_settings()?;
            return block_on(daybook_node::put_user_offline(&settings, change.into_command(must_exist)?));
        }
        client.post::<Value>(if must_exist { "/users/alter" } else { "/users" }, &serde_json::to_string(&change)?)?;
        Ok(())
    }

    fn read_password(&self) -> anyhow::Result<String> {
        if self.password_stdin {
            let line = std::io::stdin().lock().take(INPUT_BYTES_MAX).lines().next();
            return Ok(line.context("standard input is empty; it must contain the password")??);
        }
        let terminal = Term::stderr();
        ensure!(
            terminal.is_term() && std::io::stdin().is_terminal(),
            "there is no terminal to ask for the password; use --password-stdin"
        );
        let ask = |prompt: &str| terminal.write_str(prompt).and_then(|()| terminal.read_secure_line());
        let password = ask(&format!("New password for {}: ", self.name))?;
        ensure!(ask("Enter it again: ")? == password, "the passwords differ; nothing was changed");
        Ok(password)
    }
}
