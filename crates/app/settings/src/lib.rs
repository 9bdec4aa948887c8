//! All configuration settings, and the origin of each value.
//!
//! One declarative table (`keys.rs`) names every key with its type, default and meaning; the typed [`Settings`], the
//! names in the environment, `daybook config`, `--help` and the documentation all come from it.
//!
//! From lowest to highest priority: defaults, the TOML file, the environment (`DAYBOOK_…`), flags. An unknown key is an
//! error that suggests the nearest known key, so no setting is silently ignored. This crate does not read the process's
//! environment or arguments; the caller passes them in [`Layers`].
//!
//! Files:
//! - The keys: `keys` is the table, and `key` describes one row.
//! - Reading: `layers`, `file`, `error`, and `kubernetes` for the variables that are not settings.
//! - The sections `[issuer.NAME]`: `issuers`.
//! - Types of values: `value`, `secret`, `bucket`, `member` and `extra_listeners`.

mod bucket;
mod error;
mod extra_listeners;
mod file;
mod issuers;
mod key;
mod keys;
mod kubernetes;
mod layers;
mod member;
mod secret;
#[cfg(test)]
mod tests;
mod value;

pub use bucket::{BucketUrl, Endpoint, SigningText};
pub use error::SettingsError;
pub use extra_listeners::ExtraListener;
pub use issuers::{IssuerOption, IssuerSection, IssuerSettings};
pub use key::{ENVIRONMENT_PREFIX, Entry, KeyInfo, Source};
pub use keys::{
    CheckpointSettings, GroupSettings, HttpSettings, KafkaSettings, LogSettings, NodeSettings, ScrubSettings, Settings,
    ShardSettings, SqlSettings, TierSettings, WalSettings,
};
pub use layers::Layers;
pub use member::{Labels, RegionName};
pub use secret::{ClusterSecret, JoinToken, Password};
pub use value::{Address, ByteSize, GroupMigration, LogFilter, SettingValue, WalSync};
