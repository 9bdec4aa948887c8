//! Parses PostgreSQL's connection strings for the source and the sink, both as a URI (`postgres://ann@db/shop`) and as
//! pairs (`host=db user=ann`). It combines them with the options for the password and for TLS, and prints a new string
//! for the client library (docs/reference/connections.md).
//!
//! The libraries never see the user's text, and so never open a file that it names. Such a file is a secret like any other:
//! [`crate::options::ConnectorOptions::resolve`] reads it into a TLS option. No message quotes the text, which can contain a password.

use std::collections::BTreeMap;

use daybook_text::SqlError;
use percent_encoding::percent_decode_str;

use crate::options::{asked_verification, is_loopback};

const PARAMETERS: &[&str] = &[
    "host",
    "hostaddr",
    "port",
    "user",
    "password",
    "dbname",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "sslnegotiation",
    "channel_binding",
    "options",
    "application_name",
    "connect_timeout",
    "tcp_user_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_count",
    "target_session_attrs",
    "load_balance_hosts",
];
/// Common parameters of libpq and JDBC that are refused. A message can name them, because they are not part of a password.
const UNSUPPORTED: &[&str] = &["client_encoding", "gssencmode", "passfile", "service", "ssl", "sslcrl", "sslpassword"];
const SSL_MODES: [&str; 6] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
/// The parameters that name a file, and the options that receive its content.
const FILES: [(&str, &str); 3] = [("sslrootcert", "tls_ca"), ("sslcert", "tls_certificate"), ("sslkey", "tls_key")];

/// Parameters by their names in libpq. It does not implement `Debug`, because it can contain a password.
pub struct PostgresConnection(BTreeMap<&'static str, String>);

impl PostgresConnection {
    /// Combines the resolved options `connection`, `password` and `tls_…`. The result has an `sslmode`, and names no file.
    pub fn of_options(options: &BTreeMap<String, String>) -> Result<Self, SqlError> {
        let text = options.get("connection").ok_or_else(|| invalid("it is missing"))?;
        let mut connection = Self::parse(text)?;
        if let Some(password) = options.get("password").filter(|password| !password.is_empty()) {
            connection.set("password", password);
        }
        connection.secure(options)?;

        // Without these defaults, a library would use the user of this server, or its variable `PGPASSWORD`.
        connection.set_default("user", "postgres");
        connection.set_default("password", "");
        connection.set_default("connect_timeout", "10");
        if connection.get("hostaddr").is_none() {
            connection.set_default("host", "localhost");
        }

        // A Unix socket would sign in as the operating system's user of this server.
        if connection.get("host").is_some_and(|hosts| hosts.split(',').any(|host| host.starts_with('/'))) {
            return Err(invalid("it needs a TCP host"));
        }
        Ok(connection)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn set(&mut self, name: &'static str, value: &str) {
        self.0.insert(name, value.to_owned());
    }

    pub fn set_default(&mut self, name: &'static str, value: &str) {
        self.0.entry(name).or_insert_with(|| value.to_owned());
    }

    pub fn remove(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// The host, the port and the user, for which a token is signed. Fails if the token could reach another server.
    pub fn only_endpoint(&self) -> Result<(&str, u16, &str), SqlError> {
        let host = self.get("host").filter(|host| !host.contains(',') && self.get("hostaddr").is_none());
        let port = self.get("port").filter(|port| !port.is_empty()).unwrap_or("5432").parse::<u16>().ok();
        let refused = || invalid("auth = 'aws_iam' needs one host and one port, without hostaddr");
        let (host, port) = host.zip(port).ok_or_else(refused)?;
        Ok((host, port, self.get("user").unwrap_or_default()))
    }

    /// The connection string, as `name='value'` pairs. Libraries differ in how they expect a quote inside a value, so
    /// the caller escapes it.
    pub fn text(&self, escape: impl Fn(&str) -> String) -> String {
        Vec::from_iter(self.0.iter().map(|(name, value)| format!("{name}='{}'", escape(value)))).join(" ")
    }

    /// The files that `text` names, each after the option that receives its content. Empty if `text` is invalid.
    pub(crate) fn files(text: &str) -> Vec<(&'static str, String)> {
        let Ok(mut connection) = Self::parse(text) else { return Vec::new() };
        if connection.names_system_roots() {
            connection.remove("sslrootcert");
        }
        let files = FILES.into_iter().filter_map(|(parameter, option)| Some((option, connection.remove(parameter)?)));
        files.filter(|(_, file)| !file.is_empty()).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn parse(text: &str) -> Result<Self, SqlError> {
        let text = text.trim_ascii();
        let pairs = match text.strip_prefix("postgresql://").or(text.strip_prefix("postgres://")) {
            Some(uri) => pairs_of_uri(uri),
            None => pairs_of_words(text),
        };
        let pairs = pairs.ok_or_else(|| {
            invalid(
                "write postgresql://USER@HOST:PORT/DATABASE, or name=value pairs; \
                 in a URL, write the characters @ and / of a password as %40 and %2F",
            )
        })?;

        let mut parameters = BTreeMap::new();
        for (name, value) in pairs {
            if UNSUPPORTED.contains(&name.as_str()) {
                return Err(invalid(&format!("the parameter {name} is not supported; remove it")));
            }
            let known = PARAMETERS.iter().find(|known| **known == name);
            let known = known.ok_or_else(|| invalid(&format!("use only the parameters {}", PARAMETERS.join(", "))))?;
            parameters.insert(*known, value);
        }
        Ok(Self(parameters))
    }

    /// Decides the `sslmode`, which then has the same meaning as in libpq.
    fn secure(&mut self, options: &BTreeMap<String, String>) -> Result<(), SqlError> {
        let default = if self.is_on_loopback() { "prefer" } else { "verify-full" };
        let asked = SSL_MODES.into_iter().find(|mode| *mode == self.get("sslmode").unwrap_or(default));
        let asked = asked.ok_or_else(|| invalid(&format!("sslmode must be one of: {}", SSL_MODES.join(", "))))?;

        let has_certificate = options.contains_key("tls_certificate") || options.contains_key("tls_key");
        let needs_verification = self.names_system_roots() || self.get("channel_binding") == Some("require");
        let mode = match (asked, asked_verification(options)?) {
            (_, Some(false)) if needs_verification => {
                return Err(invalid("with tls_verify = false, remove sslrootcert and channel_binding=require"));
            }
            (_, Some(false)) => "require",
            ("verify-ca", _) if options.contains_key("tls_ca") => asked,
            // Anyone can get a certificate from a public CA, so only the name identifies the server.
            ("verify-ca", _) | (_, Some(true)) => "verify-full",
            _ if has_certificate || needs_verification => "verify-full",
            _ => asked,
        };
        self.set("sslmode", mode);
        self.0.retain(|name, _| FILES.iter().all(|(parameter, _)| parameter != name));
        Ok(())
    }

    fn is_on_loopback(&self) -> bool {
        self.get("hostaddr").or(self.get("host")).is_none_or(|hosts| hosts.split(',').all(is_loopback))
    }

    fn names_system_roots(&self) -> bool {
        self.get("sslrootcert") == Some("system")
    }
}

/// `[USER[:PASSWORD]@][HOST[:PORT]][,…][/DATABASE][?NAME=VALUE[&…]]`
fn pairs_of_uri(uri: &str) -> Option<Vec<(String, String)>> {
    // As in libpq, a password can contain a question mark, but not a slash.
    let (credentials, rest) = uri.split_once('@').filter(|(before, _)| !before.contains('/')).unwrap_or(("", uri));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    // What precedes this @ is probably part of a password, which the libraries would quote as a host or a port.
    if location.contains('@') {
        return None;
    }

    let (addresses, database) = location.split_once('/').unwrap_or((location, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = addresses.split(',').map(host_and_port).collect::<Option<_>>()?;

    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let mut pairs =
        vec![("user", user), ("password", password), ("host", &*hosts), ("port", &*ports), ("dbname", database)];
    pairs.retain(|(_, value)| !value.is_empty());
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        pairs.push(parameter.split_once('=')?);
    }

    let decoded = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    pairs.into_iter().map(|(name, value)| decoded(name).zip(decoded(value))).collect()
}

/// The port is empty if the address has none.
fn host_and_port(address: &str) -> Option<(&str, &str)> {
    let Some(ipv6) = address.strip_prefix('[') else { return Some(address.split_once(':').unwrap_or((address, ""))) };
    ipv6.split_once("]:").or(ipv6.strip_suffix(']').map(|host| (host, "")))
}

/// `NAME = VALUE …`. A value with spaces is in single quotes, and a backslash escapes the next character.
fn pairs_of_words(mut text: &str) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    while !text.is_empty() {
        let (name, rest) = text.split_once('=')?;
        let rest = rest.trim_ascii_start();
        let quoted = rest.strip_prefix('\'');
        let mut characters = quoted.unwrap_or(rest).chars();

        let mut value = String::new();
        loop {
            match characters.next() {
                Some('\\') => value.extend(characters.next()),
                Some('\'') if quoted.is_some() => break,
                Some(space) if quoted.is_none() && space.is_ascii_whitespace() => break,
                Some(character) => value.push(character),
                None if quoted.is_some() => return None,
                None => break,
            }
        }

        pairs.push((name.trim_ascii().to_owned(), value));
        text = characters.as_str().trim_ascii_start();
    }
    Some(pairs)
}

fn invalid(cause: &str) -> SqlError {
    SqlError::invalid_parameter(format!("the option connection is invalid: {cause}"))
}

#[cfg(test)]
mod tests;
