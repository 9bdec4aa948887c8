//! The types of the server's settings that contain a secret. Neither `Debug`, `daybook config` nor an error shows it.

use std::fmt;

use crate::value::{Address, SettingValue};

const SECRET_CHARS_MIN: usize = 16;

/// The secret that the members of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret(pub String);

/// Where to join a cluster: `[SECRET@]HOST:PORT[,HOST:PORT…]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    pub secret: Option<ClusterSecret>,
    /// Member ports; at least one.
    pub addresses: Vec<Address>,
}

/// The password of a user.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl SettingValue for Password {
    fn read(text: &str) -> Option<Self> {
        String::read(text).map(Self)
    }

    fn print(&self) -> String {
        self.0.clone()
    }

    fn accepted() -> String {
        String::accepted()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl SettingValue for ClusterSecret {
    fn read(text: &str) -> Option<Self> {
        (text.len() >= SECRET_CHARS_MIN && text.bytes().all(|byte| byte.is_ascii_graphic()))
            .then(|| Self(text.to_owned()))
    }

    fn print(&self) -> String {
        self.0.clone()
    }

    fn accepted() -> String {
        format!("at least {SECRET_CHARS_MIN} ASCII characters without spaces")
    }
}

impl SettingValue for JoinToken {
    fn read(text: &str) -> Option<Self> {
        let (secret, addresses) = text.rsplit_once('@').unwrap_or(("", text));
        Some(Self {
            secret: SettingValue::read(secret)?,
            addresses: addresses.split(',').map(Address::read).collect::<Option<_>>()?,
        })
    }

    fn print(&self) -> String {
        let secret = self.secret.as_ref().map(|secret| format!("{}@", secret.0)).unwrap_or_default();
        secret + &self.addresses.iter().map(Address::print).collect::<Vec<_>>().join(",")
    }

    fn accepted() -> String {
        "HOST:PORT of one or more members, separated by commas, or the output of `daybook cluster token`".to_owned()
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(..)")
    }
}

/// The value of `key` as it may be shown.
pub(crate) fn without_secret(key: &str, value: &str) -> String {
    match (key, value.rsplit_once('@')) {
        ("cluster.secret" | "security.admin_password", _) if !value.is_empty() => "***".to_owned(),
        ("cluster.previous_secret" | "oidc.client_secret", _) if !value.is_empty() => "***".to_owned(),
        ("cluster.join", Some((_, addresses))) => format!("***@{addresses}"),
        ("tier.secret_access_key" | "tier.azure_account_key", _) if !value.is_empty() => "***".to_owned(),
        ("tier.url" | "tier.endpoint", Some((_, location))) => format!("***@{location}"),
        _ => value.to_owned(),
    }
}
