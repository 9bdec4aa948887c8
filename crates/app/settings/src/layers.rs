//! Computes the server's [`Settings`] from its inputs. A flag overrides an environment variable, which overrides the
//! TOML file, which overrides the default.
//!
//! A *key* is the name of one setting, such as `kafka.listen`, and `KEYS` lists them all. An unknown key is an error
//! that suggests the most similar one, so that a typing error is not ignored. The sections `[issuer.NAME]`, for issuers
//! of JSON Web Tokens, are collected separately, because the user chooses their names.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::error::SettingsError;
use crate::file::{self, Form};
use crate::issuers::{IssuerOption, IssuerSections, UNPROTECTED_KEYS, is_unprotected_url};
use crate::key::{ENVIRONMENT_PREFIX, Entry, KeyInfo, Source};
use crate::keys::{KEYS, Settings};
use crate::kubernetes::is_service_link;
use crate::secret::without_secret;

/// The configuration inputs of a process. `Default` has none, so all keys keep their defaults.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    /// Path and content of the file.
    file: Option<(PathBuf, String)>,
    environment: Vec<(String, String)>,
    flags: Vec<Flag>,
    /// Variables with our prefix that are not settings.
    foreign_variables: Vec<&'static str>,
}

#[derive(Clone, Debug)]
struct Flag {
    key: String,
    value: String,
    /// As the user typed it: `--kafka`.
    flag: String,
}

impl Layers {
    /// The file is read now.
    pub fn read_file(&mut self, path: &Path) -> Result<(), SettingsError> {
        let text =
            std::fs::read_to_string(path).map_err(|source| SettingsError::Read { path: path.to_owned(), source })?;
        self.set_file(path, text);
        Ok(())
    }

    pub fn set_file(&mut self, path: &Path, text: String) {
        self.file = Some((path.to_owned(), text));
    }

    /// Takes the variables that start with `DAYBOOK_`, except `foreign`, which something else reads.
    pub fn take_environment(
        &mut self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        foreign: &[&'static str],
    ) -> Result<(), SettingsError> {
        self.foreign_variables.extend(foreign);
        for (variable, value) in variables {
            if !variable.as_encoded_bytes().starts_with(ENVIRONMENT_PREFIX.as_bytes()) {
                continue;
            }
            let not_text = || SettingsError::NotText { variable: variable.to_string_lossy().into_owned() };
            let name = variable.to_str().ok_or_else(not_text)?.to_owned();
            if !foreign.contains(&name.as_str()) {
                let value = value.to_str().ok_or_else(not_text)?.to_owned();
                self.environment.push((name, value));
            }
        }
        // Sort, so that the reported error does not depend on the order of the environment.
        self.environment.sort();
        Ok(())
    }

    /// `flag` is the flag as typed, for example `--kafka`. A later flag overrides an earlier one.
    pub fn set_flag(&mut self, key: &str, value: &str, flag: &str) {
        self.flags.push(Flag { key: key.to_owned(), value: value.to_owned(), flag: flag.to_owned() });
    }

    /// The effective settings.
    pub fn resolve_settings(&self) -> Result<Settings, SettingsError> {
        let (settings, mut errors) = self.resolve_valid_settings()?;
        match errors.len() {
            0 => Ok(settings),
            1 => Err(errors.remove(0)),
            _ => Err(SettingsError::Several(errors)),
        }
    }

    /// The settings that result if the invalid inputs are ignored, and an error for each of those. Fails only if the
    /// file cannot be parsed.
    pub fn resolve_valid_settings(&self) -> Result<(Settings, Vec<SettingsError>), SettingsError> {
        let mut errors = Vec::new();
        let mut entries: Vec<Entry> = KEYS.iter().map(default_entry).collect();
        let mut issuers = IssuerSections::default();
        if let Some((path, text)) = &self.file {
            for found in file::read(path, text)? {
                let source = Source::File { path: path.clone(), line: found.line };
                // Sources and sinks are defined in SQL. Their sections get an error of their own that says so.
                if let Some((kind @ ("source" | "sink"), name, _)) = named_section_option(&found.key) {
                    errors.push(SettingsError::Connector {
                        kind: kind.to_owned(),
                        name: name.to_owned(),
                        from: source,
                    });
                    continue;
                }
                if let Some(("issuer", name, option)) = named_section_option(&found.key) {
                    issuers.set(name, IssuerOption { name: option.to_owned(), value: found.value, source });
                    continue;
                }
                errors.extend(set(&mut entries, &found.key, &found.value, found.form, source).err());
            }
        }
        for (variable, value) in &self.environment {
            let Some(key) = KEYS.iter().find(|key| key.environment_name() == *variable) else {
                // Kubernetes sets variables such as `DAYBOOK_SERVICE_HOST` if a service is named daybook.
                errors.extend((!is_service_link(variable, value)).then(|| self.unknown_variable(variable)));
                continue;
            };
            let source = Source::Environment { variable: variable.clone() };
            errors.extend(set(&mut entries, key.name, value, Form::Quoted, source).err());
        }
        for Flag { key, value, flag } in &self.flags {
            let source = Source::Flag { flag: flag.clone() };
            if let Some(("issuer", name, option)) = named_section_option(key) {
                issuers.set(name, IssuerOption { name: option.to_owned(), value: value.clone(), source });
                continue;
            }
            errors.extend(set(&mut entries, key, value, Form::Quoted, source).err());
        }
        let mut settings =
            Settings::from_entries(entries).expect("every entry was accepted by its key when it was set");
        settings.issuers = issuers.finish(&mut errors);
        settings.entries.iter_mut().for_each(|entry| entry.value = without_secret(entry.key, &entry.value));
        check_together(&settings, &mut errors);
        Ok((settings, errors))
    }

    fn unknown_variable(&self, variable: &str) -> SettingsError {
        let known = KEYS.iter().map(KeyInfo::environment_name);
        let known = known.chain(self.foreign_variables.iter().map(|name| (*name).to_owned()));
        let nearest = known.max_by(|a, b| closeness(variable, a).total_cmp(&closeness(variable, b)));
        SettingsError::UnknownVariable { variable: variable.to_owned(), nearest: nearest.unwrap_or_default() }
    }
}

/// The parts of a key `KIND.NAME.OPTION`. A name may have dots, an option has none.
fn named_section_option(key: &str) -> Option<(&str, &str, &str)> {
    let (kind, rest) = key.split_once('.')?;
    rest.rsplit_once('.').map(|(name, option)| (kind, name, option))
}

fn default_entry(key: &KeyInfo) -> Entry {
    Entry { key: key.name, value: key.default.to_owned(), source: Source::Default }
}

fn set(entries: &mut [Entry], key: &str, value: &str, form: Form, source: Source) -> Result<(), SettingsError> {
    let Some((at, info)) = KEYS.iter().enumerate().find(|(_, info)| info.name == key) else {
        return Err(SettingsError::UnknownKey { key: key.to_owned(), from: source, nearest: nearest_key(key) });
    };
    // In the file, only numbers and booleans may lack quotes. Flags and variables always count as quoted.
    let is_right_form = form == Form::Quoted || (form == Form::Bare && info.is_bare);
    match (info.normalise)(value).filter(|_| is_right_form) {
        Some(value) => {
            entries[at] = Entry { key: info.name, value, source };
            Ok(())
        }
        None => Err(SettingsError::BadValue {
            key: info.name,
            value: without_secret(key, value),
            from: source,
            accepted: (info.accepted)(),
        }),
    }
}

fn nearest_key(key: &str) -> &'static str {
    let closest = KEYS.iter().max_by(|a, b| closeness(key, a.name).total_cmp(&closeness(key, b.name)));
    closest.map(|info| info.name).unwrap_or_default()
}

/// Compares the whole name and also its last part, so that `kafka.port` and `listen` both find keys like
/// `kafka.listen`.
fn closeness(asked: &str, known: &str) -> f64 {
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
    let whole = strsim::jaro_winkler(asked, known);
    whole.max(0.95 * strsim::normalized_damerau_levenshtein(&last(asked), &last(known)))
}

/// Checks rules that involve several keys.
fn check_together(settings: &Settings, errors: &mut Vec<SettingsError>) {
    let mut conflict = |key: &str, problem: String| {
        let entry = settings.entry(key).expect("the key is in the table");
        let value = entry.value.clone();
        let from = entry.source.clone();
        errors.push(SettingsError::Conflict { key: entry.key, value, from, problem });
    };
    if settings.cluster.advertised.is_none() && settings.cluster.listen.is_wildcard() {
        let problem = "means every interface, which other members can't connect to; set cluster.advertised to the \
                       address that they should use";
        conflict("cluster.listen", problem.to_owned());
    }
    let can_bootstrap = |join: &crate::JoinToken| {
        join.addresses.len() > 1 && (join.secret.is_some() || settings.cluster.secret.is_some())
    };
    if settings.cluster.bootstrap && !settings.cluster.join.as_ref().is_some_and(can_bootstrap) {
        let problem = "needs cluster.secret, and the addresses of all initial members (at least two) in cluster.join";
        conflict("cluster.bootstrap", problem.to_owned());
    }
    if settings.cluster.previous_secret.is_some() && settings.cluster.secret.is_none() {
        conflict("cluster.previous_secret", "needs the new secret in cluster.secret".to_owned());
    }
    if settings.cluster.rejoin_id.is_some() && settings.cluster.join.is_none() {
        conflict("cluster.rejoin_id", "needs the addresses of the other members in cluster.join".to_owned());
    }
    let min = settings.group.session_timeout_min_ms;
    let max = settings.group.session_timeout_max_ms;
    if min > max {
        conflict("group.session_timeout_min_ms", format!("is above group.session_timeout_max_ms = {max}"));
    }
    if settings.sql.process_memory_bytes_max.is_some_and(|bytes| bytes.0 < 128 << 20) {
        conflict("sql.process_memory_bytes_max", "is too small to run SQL; set at least 128MiB".to_owned());
    }
    let security = &settings.security;
    if security.jwks.is_some() && (security.jwt_issuer.is_none() || security.jwt_audience.is_none()) {
        let problem = "would accept tokens for other services; set security.jwt_issuer and security.jwt_audience";
        conflict("security.jwks", problem.to_owned());
    }
    if security.jwks.as_deref().is_some_and(is_unprotected_url) {
        return conflict("security.jwks", UNPROTECTED_KEYS.to_owned());
    }
    if security.jwks.is_some() && security.jwt_groups_claim.is_some() && security.jwt_roles.is_none() {
        let problem = "needs security.jwt_roles, which lists the roles that this issuer may give";
        return conflict("security.jwt_groups_claim", problem.to_owned());
    }
    if security.admin_password.is_some() && security.admin_password_file.is_some() {
        conflict("security.admin_password_file", "is set together with security.admin_password; remove one".to_owned());
    }
    let group = &settings.group;
    let min = group.share_record_lock_duration_min_ms;
    let max = group.share_record_lock_duration_max_ms;
    if !(min..=max).contains(&group.share_record_lock_duration_ms) {
        let problem = format!("is not between group.share_record_lock_duration_min_ms = {min} and _max_ms = {max}");
        conflict("group.share_record_lock_duration_ms", problem);
    }
}

impl Settings {
    /// All defaults.
    pub fn defaults() -> Self {
        let entries = KEYS.iter().map(default_entry).collect();
        Self::from_entries(entries).expect("a test reads every default")
    }

    /// The table of keys.
    pub fn keys() -> &'static [KeyInfo] {
        KEYS
    }

    /// Each key's value and where it came from, in the order of the table.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entries that `daybook config` shows. A key that only tests need is among them only if it was set.
    pub fn entries_for_users(&self) -> impl Iterator<Item = &Entry> {
        let entries = KEYS.iter().zip(&self.entries);
        entries.filter(|(key, entry)| !key.is_for_tests() || entry.source != Source::Default).map(|(_, entry)| entry)
    }

    /// The entries that the node passes to its SQL process.
    pub fn entries_for_sql_process(&self) -> impl Iterator<Item = &Entry> {
        KEYS.iter().zip(&self.entries).filter(|(key, _)| key.is_for_sql_process).map(|(_, entry)| entry)
    }

    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }
}
