//! Parses the values of the server's settings in the section `[tier]`, which configures the bucket of an object store
//! to which data is uploaded. They become parts of HTTP requests, so their characters are restricted.

use daybook_bucket::Provider;
pub use daybook_bucket::{BucketUrl, Encryption, Endpoint, SigningText};

use crate::value::{Address, SettingValue};

impl SettingValue for BucketUrl {
    fn read(text: &str) -> Option<Self> {
        let (provider, path) = Provider::of_url(text)?;
        let path = path.trim_end_matches('/');
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        path.split('/').all(is_name).then(|| Self { provider, bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }

    fn print(&self) -> String {
        self.to_string()
    }

    fn accepted() -> String {
        "s3://BUCKET[/PREFIX] or the same with gs:// or az://, with letters, digits, dots, hyphens and underscores"
            .to_owned()
    }
}

impl SettingValue for Endpoint {
    fn read(text: &str) -> Option<Self> {
        let text = text.trim_end_matches('/');
        let mut parts = text.strip_prefix("https://").or(text.strip_prefix("http://"))?.split('/');
        let server = parts.next()?;
        let host = Address::read(server).map_or(server.to_owned(), |address| address.host);
        let is_host = is_name(&host) || (server.starts_with('[') && host.parse::<std::net::Ipv6Addr>().is_ok());
        (is_host && parts.all(is_name)).then(|| Self(text.to_owned()))
    }

    fn print(&self) -> String {
        self.0.clone()
    }

    fn accepted() -> String {
        "https://HOST[:PORT] or http://HOST[:PORT]".to_owned()
    }
}

impl SettingValue for SigningText {
    fn read(text: &str) -> Option<Self> {
        String::read(text).filter(|text| text.bytes().all(|byte| byte.is_ascii_graphic())).map(Self)
    }

    fn print(&self) -> String {
        self.0.clone()
    }

    fn accepted() -> String {
        "up to 255 ASCII characters without spaces".to_owned()
    }
}

impl SettingValue for Encryption {
    fn read(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|encryption| encryption.name() == text)
    }

    fn print(&self) -> String {
        self.name().to_owned()
    }

    fn accepted() -> String {
        "AES256, aws:kms or aws:kms:dsse".to_owned()
    }
}

fn is_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}
