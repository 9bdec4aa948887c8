//! The address of a bucket, such as `s3://backups/prod`, and the options for reaching it: the endpoint, the credentials
//! and the encryption.
//!
//! They come from the server's settings or from the options of a SQL statement. The types here do not check their text.
//! For the server's settings, `daybook-settings` does that when it parses them. `connect.rs` makes a client from them.

use std::fmt;
use std::path::PathBuf;

/// The protocol of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    S3,
    Google,
    /// Its containers are called buckets here.
    Azure,
}

/// `s3://BUCKET[/PREFIX]`, or the same with the scheme of another provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    pub provider: Provider,
    pub bucket: String,
    /// Without a slash at either end; may be empty.
    pub prefix: String,
}

/// `http://HOST[:PORT][/PATH]` or the same with `https`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(pub String);

/// An input of a request's signature. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningText(pub String);

/// How the server encrypts the objects that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// With keys that the object store manages.
    Managed,
    Kms,
    KmsDualLayer,
}

/// The endpoint, credentials and encryption of a bucket. For [`crate::Identity::Server`], values that are `None` are
/// taken from the environment variables of the provider.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    pub endpoint: Option<Endpoint>,
    pub region: Option<SigningText>,
    pub access_key_id: Option<SigningText>,
    pub secret_access_key: Option<SigningText>,
    pub session_token: Option<SigningText>,
    pub encryption: Option<Encryption>,
    pub kms_key_id: Option<SigningText>,
    /// The JSON key of a service account.
    pub google_credentials: Option<SigningText>,
    /// A file with such a key. It is read only for [`crate::Identity::Server`].
    pub google_credentials_file: Option<PathBuf>,
    /// An access token of OAuth 2.
    pub google_token: Option<SigningText>,
    pub azure_account: Option<SigningText>,
    pub azure_account_key: Option<SigningText>,
    pub azure_sas_token: Option<SigningText>,
}

impl Provider {
    pub const ALL: [Self; 3] = [Self::S3, Self::Google, Self::Azure];

    /// The provider of a URL, and the text after its scheme.
    pub fn of_url(url: &str) -> Option<(Self, &str)> {
        Self::ALL.into_iter().find_map(|provider| Some((provider, url.strip_prefix(provider.scheme())?)))
    }

    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Google => "gs://",
            Self::Azure => "az://",
        }
    }
}

impl BucketOptions {
    /// Whether a client needs no credentials of the server.
    pub fn has_credentials(&self, provider: Provider) -> bool {
        match provider {
            Provider::S3 => self.access_key_id.is_some(),
            Provider::Google => self.google_credentials.is_some() || self.google_token.is_some(),
            Provider::Azure => self.azure_account_key.is_some() || self.azure_sas_token.is_some(),
        }
    }
}

impl Encryption {
    pub const ALL: [Self; 3] = [Self::Managed, Self::Kms, Self::KmsDualLayer];

    /// The value of the header `x-amz-server-side-encryption`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Managed => "AES256",
            Self::Kms => "aws:kms",
            Self::KmsDualLayer => "aws:kms:dsse",
        }
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{}{}{separator}{}", self.provider.scheme(), self.bucket, self.prefix)
    }
}

impl fmt::Debug for SigningText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningText(..)")
    }
}
