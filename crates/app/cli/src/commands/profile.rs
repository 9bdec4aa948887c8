//! `daybook profile` saves, lists and deletes *profiles*. A profile is a named set of addresses and credentials in a
//! local file, so that `--profile production` can replace many flags. The command needs no server.

use anyhow::Context;
use clap::{Args, Subcommand};
use daybook_client::output::{Column, TextTable, print_json};
use daybook_client::profiles::{self, FILE_KEYS};
use daybook_client::session::Session;
use daybook_client::values::Pair;

#[derive(Debug, Args)]
pub struct ProfileArguments {
    #[command(subcommand)]
    command: ProfileCommand,
}

#[derive(Debug, Subcommand)]
enum ProfileCommand {
    /// Create or change a profile. Select it with --profile or DAYBOOK_PROFILE.
    Set {
        /// Name of the profile.
        name: String,
        /// The keys are bootstrap, http, sql, tls, ca, client-cert, client-key, user, password-file, api-token-file and
        /// sasl-mechanism. An empty value removes its key.
        #[arg(required = true, value_name = "KEY=VALUE")]
        values: Vec<Pair>,
    },
    /// List profiles.
    List,
    /// Delete a profile.
    Delete {
        /// Name of the profile.
        name: String,
    },
}

pub fn run(session: &Session, arguments: ProfileArguments) -> anyhow::Result<()> {
    let mut all = profiles::read()?;
    match arguments.command {
        ProfileCommand::List => {}
        ProfileCommand::Set { name, values } => {
            let profile = all.entry(name.clone()).or_default();
            for Pair { key, value } in values {
                if value.is_empty() {
                    profile.remove(&key);
                } else if FILE_KEYS.contains(&key.as_str()) {
                    profile.insert(key, std::path::absolute(value)?.display().to_string());
                } else {
                    profile.insert(key, value);
                }
            }

            profiles::flag_values(profile.clone()).with_context(|| format!("can't save the profile {name}"))?;
            profiles::write(&all)?;
        }
        ProfileCommand::Delete { name } => {
            profiles::take(&mut all, &name)?;
            profiles::write(&all)?;
        }
    }

    if session.is_json {
        return print_json(&all);
    }

    let mut table = TextTable::new(&["PROFILE", "VALUES"].map(Column::Text));
    for (name, profile) in all {
        let values: Vec<_> = profile.iter().map(|(key, value)| format!("{key}={value}")).collect();
        table.row([name, values.join(" ")]);
    }
    table.print()
}
