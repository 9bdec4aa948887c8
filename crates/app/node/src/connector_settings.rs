//! The lists of all kinds of sources and sinks that this program has. A new connector needs one line here.
//!
//! Only this crate depends on all connectors, so it passes the lists to the runtimes and to SQL. This file also turns
//! the settings into the rules for connectors, such as which secrets and files a `CREATE SOURCE` or `CREATE SINK` may
//! use.

use std::path::PathBuf;

use anyhow::Context;
use daybook::SECRET_KEYS_FILE;
use daybook_connector_api::sink::TargetKind;
use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::options::SecretKeys;
use daybook_connector_statements::sink::{ConnectionKind, ConnectorPolicy, PositionOption};
use daybook_connector_statements::source::SourceKind;
use daybook_session::FileOptions;
use daybook_settings::Settings;

/// All targets of sinks outside this node.
pub const TARGET_KINDS: &[TargetKind] = &[
    daybook_postgres::sink::KIND,
    daybook_connector_sinks::opensearch::KIND,
    daybook_connector_sinks::redis::KIND,
    daybook_connector_kafka::sink::KIND,
    daybook_webhook::sink::KIND,
    daybook_lake::files::KIND,
    daybook_lake::iceberg::KIND,
    daybook_connector_sinks::clickhouse::KIND,
];

/// All kinds of sources.
pub(crate) const UPSTREAM_KINDS: &[UpstreamKind] = &[
    daybook_postgres::source::KIND,
    daybook_mysql::KIND,
    daybook_connector_kafka::source::KIND,
    daybook_connector_kurrent::KIND,
    daybook_webhook::source::KIND,
];

pub(crate) fn source_kinds() -> Vec<SourceKind> {
    daybook_connector_api::source::source_kinds(UPSTREAM_KINDS)
}

/// Whether the target of this kind of sink can still have a row after the sink has deleted it, as a Kafka topic or a
/// file does ([`TargetKind::keeps_earlier_rows`]).
pub(crate) fn sink_keeps_earlier_rows(name: &str) -> bool {
    TARGET_KINDS.iter().any(|kind| kind.keeps_earlier_rows && kind.names.contains(&name))
}

/// The option that says where this kind of sink stores its position ([`TargetKind::position_option`]).
pub(crate) fn sink_position_option(name: &str) -> Option<PositionOption> {
    TARGET_KINDS.iter().find(|kind| kind.names.contains(&name))?.position_option
}

/// The options that decide only how the target of this kind of sink is written ([`TargetKind::tuning_options`]).
pub(crate) fn sink_tuning_options(name: &str) -> &'static [&'static str] {
    TARGET_KINDS.iter().find(|kind| kind.names.contains(&name)).map(|kind| kind.tuning_options).unwrap_or_default()
}

/// The options that `CREATE CONNECTION` accepts for each kind of sink and source. A *connection* is a named SQL object
/// with the address and the credentials of another system.
pub(crate) fn connection_kinds() -> Vec<ConnectionKind> {
    let of_sinks =
        TARGET_KINDS.iter().map(|kind| ConnectionKind { names: kind.names, options: kind.connection_options() });
    of_sinks.chain(source_kinds().iter().map(SourceKind::connection_kind)).collect()
}

pub(crate) fn connector_policy(settings: &Settings) -> ConnectorPolicy {
    let absolute = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
    let variables = settings.secrets.environment.iter().flat_map(|names| names.split(','));

    ConnectorPolicy {
        secret_variables: variables.map(|name| name.trim().to_owned()).collect(),
        secrets_directory: absolute(&settings.secrets.directory),
        directory: absolute(&settings.sinks.directory),
        may_use_aws_role: settings.sinks.use_aws_role,
        keys: secret_keys(settings),
    }
}

/// Where the keys are that encrypt the secrets in stored SQL statements: the file that the operator has set, and the
/// node's own file in its data directory.
pub(crate) fn secret_keys(settings: &Settings) -> SecretKeys {
    SecretKeys {
        configured_file: settings.secrets.key_file.clone(),
        own_file: Some(settings.data.join(SECRET_KEYS_FILE)),
    }
}

/// Like [`secret_keys`], but fails if the setting names a file without keys.
pub(crate) fn checked_secret_keys(settings: &Settings) -> anyhow::Result<SecretKeys> {
    let keys = secret_keys(settings);
    keys.check_configured_file().with_context(|| {
        let path = settings.secrets.key_file.clone().unwrap_or_default();
        format!("can't use secrets.key_file = {} (`openssl rand -base64 32` prints a new key)", path.display())
    })?;
    Ok(keys)
}

/// The rules for SQL statements that use files. They name the directories and the bucket (`tier.url`) that have the
/// server's own data and secrets.
pub(crate) fn file_options(settings: &Settings, own_bucket: Option<String>) -> FileOptions {
    let own = [
        Some(&settings.data),
        settings.wal.dir.as_ref(),
        settings.secrets.directory.as_ref(),
        settings.secrets.key_file.as_ref(),
    ];
    FileOptions {
        policy: connector_policy(settings),
        own_directories: own.into_iter().flatten().cloned().collect(),
        own_bucket,
        connect_bucket: Some(daybook_lake::connect_bucket),
    }
}
