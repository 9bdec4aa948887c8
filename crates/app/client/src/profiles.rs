//! Named sets of addresses and credentials. They are in one TOML file, which contains no secrets.
//!
//! A profile replaces all environment variables of a connection, so that no value meant for another cluster is used.
//! Flags override it. A flag for one address replaces all its addresses.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Arg, Parser};

use crate::addresses::Addresses;
use crate::session::GlobalFlags;

/// Environment variable with the name of a profile.
pub const PROFILE_VARIABLE: &str = "DAYBOOK_PROFILE";

const ADDRESS_KEYS: [&str; 3] = ["bootstrap", "http", "sql"];
pub const FILE_KEYS: [&str; 5] = ["ca", "client-cert", "client-key", "password-file", "api-token-file"];
const OTHER_KEYS: [&str; 3] = ["tls", "user", "sasl-mechanism"];

/// Values by the names of their flags. `FLAG-file` names a file that contains the value.
pub type Profile = BTreeMap<String, String>;
pub type Profiles = BTreeMap<String, Profile>;

/// Completes the parsed command line with the values of its profile or of the environment. `flags_of` selects its global flags.
pub fn apply<A: Parser>(mut arguments: A, flags_of: fn(&mut A) -> &mut GlobalFlags) -> anyhow::Result<A> {
    let flags = flags_of(&mut arguments);
    let Some(name) = flags.profile.as_ref().filter(|name| !name.is_empty()) else {
        flags.addresses = flags.addresses.clone().or(Addresses::from_environment());
        return Ok(arguments);
    };

    let defaults = flag_values(take(&mut read()?, name)?).with_context(|| format!("can't use the profile {name}"))?;
    let mut arguments = A::from_arg_matches(&with_defaults(A::command(), &defaults).get_matches())?;
    let flags = flags_of(&mut arguments);
    let [bootstrap, http, sql] = ADDRESS_KEYS.map(|key| defaults.get(key).cloned());
    flags.addresses = flags.addresses.clone().or(Addresses { bootstrap, http, sql });

    // A token takes precedence over a password, but that of the profile must not override a flag.
    let credentials = &mut flags.credentials;
    if credentials.password.as_ref() != defaults.get("password") {
        credentials.api_token.take_if(|token| defaults.get("api-token") == Some(token));
    }
    Ok(arguments)
}

pub fn read() -> anyhow::Result<Profiles> {
    let path = path()?;
    let text = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.with_context(|| format!("can't read {}", path.display()))?,
    };
    toml::from_str(&text).with_context(|| format!("{} is invalid", path.display()))
}

pub fn write(profiles: &Profiles) -> anyhow::Result<()> {
    let path = path()?;
    let replace = || {
        let directory = path.with_file_name("");
        std::fs::create_dir_all(&directory)?;

        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(toml::to_string(profiles)?.as_bytes())?;
        file.as_file().sync_all()?;
        anyhow::Ok(file.persist(&path)?)
    };
    replace().map(drop).with_context(|| format!("can't write {}", path.display()))
}

pub fn take(profiles: &mut Profiles, name: &str) -> anyhow::Result<Profile> {
    profiles.remove(name).with_context(|| format!("the profile {name} does not exist; see `daybook profile list`"))
}

/// The value of each flag that the profile sets. Reads the files of secrets.
pub fn flag_values(profile: Profile) -> anyhow::Result<Profile> {
    let mut values = Profile::new();
    for (key, value) in profile {
        ensure!(keys().any(|known| known == key), "{key} is not one of {}", Vec::from_iter(keys()).join(", "));
        if let Some(flag) = key.strip_suffix("-file") {
            let text = std::fs::read_to_string(&value).with_context(|| format!("can't read {key} = {value}"))?;
            values.insert(flag.to_owned(), text.lines().next().unwrap_or_default().to_owned());
        } else {
            values.insert(key, value);
        }
    }

    // The usual defaults would send commands to this machine instead.
    ensure!(ADDRESS_KEYS.iter().any(|key| values.contains_key(*key)), "it has no address; set bootstrap, http or sql");

    values
        .get("sasl-mechanism")
        .map(|name| crate::credentials::mechanism(name))
        .transpose()
        .map_err(anyhow::Error::msg)?;
    values.get("tls").map(|flag| flag.parse::<bool>()).transpose().context("tls is invalid")?;
    Ok(values)
}

fn keys() -> impl Iterator<Item = &'static str> {
    ADDRESS_KEYS.into_iter().chain(OTHER_KEYS).chain(FILE_KEYS)
}

fn with_defaults(command: clap::Command, defaults: &Profile) -> clap::Command {
    let with_default = |flag: Arg| {
        // The flags for addresses have no variables, and get their values afterwards.
        let name = flag.get_env().and(flag.get_long()).unwrap_or_default();
        if !keys().any(|key| key.trim_end_matches("-file") == name) {
            return flag;
        }

        match defaults.get(name) {
            Some(value) => flag.env(None).default_value(&*value.clone().leak()),
            None => flag.env(None),
        }
    };
    command.mut_args(with_default).mut_subcommands(|command| with_defaults(command, defaults))
}

fn path() -> anyhow::Result<PathBuf> {
    let directory = std::env::var_os("XDG_CONFIG_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
    let directory = directory.or_else(|| Some(std::env::home_dir()?.join(".config")));
    Ok(directory.context("there is no home directory; set XDG_CONFIG_HOME")?.join("daybook/profiles.toml"))
}
