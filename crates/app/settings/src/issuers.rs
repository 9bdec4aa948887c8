//! The sections `[issuer.NAME]`, each of which describes one issuer of JSON Web Tokens.
//!
//! The user chooses the names, so these options cannot be rows of the table of settings in `keys.rs`. They are
//! collected and validated here instead.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::{SettingValue, SettingsError, Source};

const OPTIONS: [&str; 8] =
    ["jwks", "issuer", "audience", "scope", "user_claim", "groups_claim", "roles", "stored_users"];
/// The names of the issuers in the sections `[security]` and `[oidc]`.
const RESERVED_NAMES: [&str; 2] = ["jwt", "oidc"];
/// The end of the message for [`is_unprotected_url`].
pub(crate) const UNPROTECTED_KEYS: &str =
    "uses http beyond loopback, where an attacker could replace the keys; use an https URL or a file";

/// The fields mean the same as `security.jwks` and the keys that begin with `security.jwt_`.
#[derive(Clone, Debug)]
pub struct IssuerSettings {
    pub section: IssuerSection,
    pub jwks: String,
    pub issuer: String,
    pub audience: String,
    pub scope: Option<String>,
    pub user_claim: String,
    pub groups_claim: Option<String>,
    pub roles: Option<String>,
    pub stored_users: bool,
}

/// The name of an issuer, and its options as they were written.
#[derive(Clone, Debug)]
pub struct IssuerSection {
    pub name: String,
    pub options: Vec<IssuerOption>,
}

#[derive(Clone, Debug)]
pub struct IssuerOption {
    pub name: String,
    pub value: String,
    /// Its location.
    pub source: Source,
}

/// The options that were found so far, by the name of the issuer.
#[derive(Default)]
pub(crate) struct IssuerSections(BTreeMap<String, Vec<IssuerOption>>);

impl IssuerSections {
    /// Replaces an earlier value of the option.
    pub fn set(&mut self, issuer: &str, option: IssuerOption) {
        let options = self.0.entry(issuer.to_owned()).or_default();
        options.retain(|earlier| earlier.name != option.name);
        options.push(option);
    }

    pub fn finish(self, errors: &mut Vec<SettingsError>) -> Vec<IssuerSettings> {
        let sections = self.0.into_iter().map(|(name, options)| IssuerSection { name, options });
        sections
            .map(|section| read(&section).map_err(|problem| SettingsError::Issuer { name: section.name, problem }))
            .filter_map(|issuer| issuer.map_err(|error| errors.push(error)).ok())
            .collect()
    }
}

fn read(section: &IssuerSection) -> Result<IssuerSettings, String> {
    let name = section.name.as_str();
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if name.is_empty() || !name.bytes().all(is_allowed) || RESERVED_NAMES.contains(&name) {
        return Err("needs another name; use lowercase letters, digits and _, and neither jwt nor oidc".to_owned());
    }
    for IssuerOption { name, value, source } in &section.options {
        if !OPTIONS.contains(&name.as_str()) {
            return Err(format!("has the unknown key {name:?} ({source}); its keys are {}", OPTIONS.join(", ")));
        }
        if value.starts_with('[') {
            return Err(format!("has a list in {name} ({source}); write one text, with commas between roles"));
        }
    }

    let optional = |name: &str| {
        let option = section.options.iter().find(|option| option.name == name && !option.value.is_empty());
        option.map(|option| option.value.clone())
    };
    let required = |name: &str| optional(name).ok_or_else(|| format!("lacks the key {name}"));
    if optional("groups_claim").is_some() != optional("roles").is_some() {
        return Err("needs both groups_claim and roles, which lists the roles that this issuer may give".to_owned());
    }
    if optional("jwks").is_some_and(|jwks| is_unprotected_url(&jwks)) {
        return Err(format!("has a URL in jwks that {UNPROTECTED_KEYS}"));
    }
    let stored_users = optional("stored_users").map_or(Some(false), |text| <bool as SettingValue>::read(&text));

    Ok(IssuerSettings {
        section: section.clone(),
        jwks: required("jwks")?,
        issuer: required("issuer")?,
        audience: required("audience")?,
        scope: optional("scope"),
        user_claim: optional("user_claim").unwrap_or_else(|| "sub".to_owned()),
        groups_claim: optional("groups_claim"),
        roles: optional("roles"),
        stored_users: stored_users.ok_or("needs true or false in stored_users")?,
    })
}

/// Whether `jwks` is a URL without TLS for another machine. Names are not looked up, because their addresses can change.
pub(crate) fn is_unprotected_url(jwks: &str) -> bool {
    let Some(rest) = jwks.strip_prefix("http://") else { return false };
    // In an HTTP URL, a backslash also ends the host.
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    let host = address.rsplit_once(':').filter(|_| !address.ends_with(']')).map_or(address, |(host, _)| host);

    let number = host.trim_matches(['[', ']']).parse::<IpAddr>();
    !host.eq_ignore_ascii_case("localhost") && !number.is_ok_and(|number| number.to_canonical().is_loopback())
}
