//! Finds the credentials in an option of a source or a sink that is an address, such as a URL or a connection string.
//!
//! An address can carry a secret in almost any part: a password after the user, or a token in the path of a webhook. So
//! `SHOW CREATE`, messages and the audit topic show only its scheme, host and port. [`Address`] computes that form, and
//! says whether the value must be stored encrypted.
//!
//! An auditor relies on the shown host. It must therefore be the host that the client library connects to, also if the
//! address has an unusual spelling.

use percent_encoding::percent_decode_str;

use crate::options::PostgresConnection;
use crate::options::hide_secrets::{HIDDEN, has_secret_word};

/// The options of any source or sink that hold a URL, or several with commas between them.
const URL_OPTIONS: [&str; 5] = ["catalog", "endpoint", "oauth_url", "registry_url", "url"];
/// The options that say where a sink writes its files. They count as addresses only if they contain credentials.
const STORAGE_OPTIONS: [&str; 3] = ["location", "path", "warehouse"];

/// The value of an option that says which server is used.
#[derive(Default)]
pub(crate) struct Address {
    pub shown: String,
    /// The parts that a message of a library or a server can quote, each with its replacement.
    pub hidden_parts: Vec<(String, String)>,
    /// Those of the hidden parts that are passwords.
    pub passwords: Vec<String>,
    /// Whether it has a password, or a hidden part whose meaning only the server knows.
    pub can_be_secret: bool,
    /// Like `can_be_secret`, but false if the hidden parts only name a user, a database or a directory.
    pub needs_encryption: bool,
    /// The value without its credentials, or `None` if it has none.
    pub without_credentials: Option<String>,
}

impl Address {
    /// Parses the value of an option as an address. Returns `None` if the option `name` is not an address.
    pub fn of(name: &str, value: &str) -> Option<Self> {
        let is_storage_url = STORAGE_OPTIONS.contains(&name) && value.contains("://") && value.contains('@');
        Some(match name {
            "brokers" => Self::of_brokers(value),
            "connection" => match PostgresConnection::parse(value) {
                Ok(connection) => Self::of_postgres(connection),
                Err(_) => Self::of_url(value, true).unwrap_or_else(Self::unreadable),
            },
            _ if URL_OPTIONS.contains(&name) || is_storage_url => Self::of_urls(value),
            _ => return None,
        })
    }

    fn of_brokers(value: &str) -> Self {
        let shown = shown_hosts(value);
        Self { can_be_secret: shown != value, needs_encryption: shown != value, shown, ..Self::default() }
    }

    fn of_postgres(mut connection: PostgresConnection) -> Self {
        let password = connection.remove("password").filter(|password| !password.is_empty());
        let without_credentials = password.is_some().then(|| connection.text(str::to_owned));

        // As in libpq, `hostaddr` takes precedence, and one port applies to all hosts.
        let [name, number, ports] = ["host", "hostaddr", "port"].map(|name| connection.remove(name));
        let hosts = number.or(name).unwrap_or_else(|| "localhost".to_owned());
        let ports = ports.unwrap_or_default();
        let hosts = hosts.split(',').zip(ports.split(',').cycle()).map(|(host, port)| {
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
            shown_hosts(&if port.is_empty() { host } else { format!("{host}:{port}") })
        });

        let has_password = password.is_some();
        let is_complete = !has_password && connection.is_empty();
        Self {
            shown: shown_url("postgresql", &Vec::from_iter(hosts).join(","), is_complete),
            passwords: Vec::from_iter(password.clone()),
            hidden_parts: Vec::from_iter(password.map(|password| (password, HIDDEN.to_owned()))),
            can_be_secret: has_password,
            needs_encryption: has_password,
            without_credentials,
        }
    }

    /// A comma separates two URLs only if a scheme follows it.
    fn of_urls(value: &str) -> Self {
        let starts_url =
            |at: &usize| value[at + 1..].split_once("://").is_some_and(|(start, _)| is_scheme(start.trim()));
        let ends = value.match_indices(',').map(|(at, _)| at).filter(starts_url).chain([value.len()]);

        let mut all = Self::default();
        let mut start = 0;
        let mut shown = Vec::new();
        let mut locations = Vec::new();
        for end in ends {
            let text = &value[start..end];
            let url = Self::of_url(text, false).unwrap_or_else(Self::unreadable);
            all.hidden_parts.push((text.trim().to_owned(), url.shown.clone()));
            all.hidden_parts.extend(url.hidden_parts);
            all.passwords.extend(url.passwords);
            all.can_be_secret |= url.can_be_secret;
            all.needs_encryption |= url.needs_encryption;
            shown.push(url.shown);
            locations.push(url.without_credentials.unwrap_or_else(|| text.to_owned()));
            start = end + 1;
        }

        let without_credentials = Some(locations.join(",")).filter(|location| location != value);
        Self { shown: shown.join(","), without_credentials, ..all }
    }

    /// With `is_connection`, the password can contain the characters that end the host in other URLs.
    fn of_url(text: &str, is_connection: bool) -> Option<Self> {
        // The URL standard ignores these characters. For HTTP, it also accepts backslashes and any number of slashes.
        let text = text.trim_matches(|character: char| character <= ' ').replace(['\t', '\n', '\r'], "");
        let (scheme, rest) = text.split_once(':').filter(|(scheme, _)| is_scheme(scheme))?;
        let is_http = ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
        let rest = if is_http { rest.trim_start_matches(['/', '\\']) } else { rest.strip_prefix("//")? };

        let ends_host = |character: char| matches!(character, '/' | '?' | '#') || (is_http && character == '\\');
        let (authority, rest) = rest.split_at(rest.find(ends_host).unwrap_or(rest.len()));
        if is_connection && rest.contains('@') {
            return None;
        }

        let (credentials, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (path, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        // An HTTP service can take a token as the user.
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (user, password) = if is_http && password.is_empty() { ("", user) } else { (user, password) };

        let decoded = percent_decode_str(password).decode_utf8_lossy();
        let passwords = vec![password.to_owned(), decoded.into_owned()];
        let mut hidden_parts = Vec::from_iter(passwords.iter().map(|part| (part.clone(), HIDDEN.to_owned())));
        if is_http {
            hidden_parts.push((path.trim_end_matches('/').to_owned(), format!("/{HIDDEN}")));
            hidden_parts.push((query.get(1..).unwrap_or_default().to_owned(), HIDDEN.to_owned()));
        }

        let has_password = !password.is_empty();
        let without_credentials = (has_password || (is_http && !query.is_empty())).then(|| {
            let user = if has_password { format!("{user}:{HIDDEN}@") } else { String::new() };
            let query = if is_http && !query.is_empty() { format!("?{HIDDEN}") } else { query.to_owned() };
            format!("{scheme}://{user}{hosts}{path}{query}")
        });

        let shown = shown_hosts(hosts);
        let is_complete = credentials.is_empty() && matches!(rest, "" | "/") && shown == hosts;
        let has_secret_parameter = has_secret_word(&query.to_ascii_lowercase());
        let needs_encryption = has_password || has_secret_parameter || shown != hosts || (is_http && !is_complete);
        let shown = shown_url(scheme, &shown, is_complete);
        Some(Self {
            shown,
            hidden_parts,
            passwords,
            can_be_secret: !is_complete,
            needs_encryption,
            without_credentials,
        })
    }

    fn unreadable() -> Self {
        let shown = HIDDEN.to_owned();
        Self {
            without_credentials: Some(shown.clone()),
            shown,
            can_be_secret: true,
            needs_encryption: true,
            ..Self::default()
        }
    }
}

/// The shown form of a URL. If parts were hidden, a mark at the end says so.
fn shown_url(scheme: &str, hosts: &str, is_complete: bool) -> String {
    if is_complete { format!("{scheme}://{hosts}") } else { format!("{scheme}://{hosts}/{HIDDEN}") }
}

/// Hides each item of the list that is not `HOST` or `HOST:PORT`.
fn shown_hosts(list: &str) -> String {
    let is_host = |item: &str| {
        let (host, port) = item.rsplit_once(':').filter(|_| !item.ends_with(']')).unwrap_or((item, ""));
        !host.contains(['@', '/']) && port.bytes().all(|byte| byte.is_ascii_digit())
    };
    Vec::from_iter(list.split(',').map(|item| if is_host(item.trim()) { item } else { HIDDEN })).join(",")
}

fn is_scheme(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}
