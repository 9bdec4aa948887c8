//! Handles Kafka's ApiVersions request, which a client sends first, to learn which APIs and versions the server
//! supports.
//!
//! The list comes from the table in `handlers.rs`. The response also has the levels of Kafka's features, by which
//! clients choose among the protocols for groups and transactions.

use daybook_command::ResourceKind;
use tracing::debug;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::supported_apis::{Row, TABLE};
use crate::wire::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use crate::wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use crate::wire::{ApiKey, text};

/// Kafka's features at the level that is in force here; they can't be changed.
pub(super) const FEATURES: &[(&str, i16)] =
    &[("group.version", 1), ("share.version", 1), ("streams.version", 1), ("transaction.version", 2)];

/// From this version on clients name their software (KIP-511).
const SOFTWARE_FROM: i16 = 3;
/// From this version on clients accept a feature whose minimum level is 0 (KIP-1022).
const LEVEL_0_FROM: i16 = 4;
/// The node id of a client that does not know which broker it has connected to.
const NODE_UNKNOWN: i32 = -1;
/// Features of one node never change while it runs.
const FEATURES_EPOCH: i64 = 0;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: ApiVersionsRequest) -> ApiVersionsResponse {
    caller.api_versions_version.get_or_init(|| caller.version);

    let name = &request.client_software_name;
    let version = &request.client_software_version;
    if caller.version >= SOFTWARE_FROM {
        if !(is_software_text(name) && is_software_text(version)) {
            return refusal(ErrorCode::InvalidRequest);
        }
        if let Some((name, version)) = software(name, version) {
            let _ = caller.software.set((name, version));
        }
        debug!(peer = %caller.peer, client_id = %caller.client_id, software = %name, software_version = %version, "client");
    }
    if let Err(error) = check_destination(broker, &request) {
        return refusal(error);
    }

    let features = FEATURES.iter();
    // Older clients treat a feature whose minimum level is 0 as malformed.
    let supported_here = features.clone().filter(|_| caller.version >= LEVEL_0_FROM);
    // A client that finds the telemetry APIs calls them and logs the result, even if no metrics are wanted.
    let wants_metrics = broker.shards.catalog().dynamic_configs().of_kind(ResourceKind::ClientMetrics).next().is_some();
    let telemetry = [ApiKey::GetTelemetrySubscriptions as i16, ApiKey::PushTelemetry as i16];
    let advertised = TABLE.iter().filter(|row| wants_metrics || !telemetry.contains(&row.key()));
    ApiVersionsResponse::default()
        .with_api_keys(advertised.map(api_version).collect())
        .with_supported_features(supported_here.map(|(name, level)| supported(name, *level)).collect())
        .with_finalized_features(features.map(|(name, level)| finalized(name, *level)).collect())
        .with_finalized_features_epoch(FEATURES_EPOCH)
}

/// From version 5 on, a client can name the broker that it expects at this address (KIP-1242). If another one answers, the
/// metadata of the client is outdated.
fn check_destination(broker: &Broker, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, NODE_UNKNOWN) => Ok(()),
        (None, _) | (_, NODE_UNKNOWN) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) if cluster == broker.options.cluster_id && node == broker.options.node_id => Ok(()),
        _ => Err(ErrorCode::RebootstrapRequired),
    }
}

/// The software name and version to store for the connection, unless they are too long.
fn software(name: &str, version: &str) -> Option<(String, String)> {
    const BYTES_MAX: usize = 256;
    (name.len().max(version.len()) <= BYTES_MAX).then(|| (name.to_owned(), version.to_owned()))
}

/// An error response. It lists only the versions that the client needs for a retry.
pub(super) fn refusal(error: ErrorCode) -> ApiVersionsResponse {
    let own = TABLE.iter().filter(|row| error == ErrorCode::UnsupportedVersion && row.api == ApiKey::ApiVersions);
    ApiVersionsResponse::default()
        .with_error_code(error_code::code(Some(error)))
        .with_api_keys(own.map(api_version).collect())
        .with_finalized_features_epoch(-1)
}

fn api_version(row: &Row) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(row.key())
        .with_min_version(row.advertised_first_version)
        .with_max_version(row.last_version)
}

fn supported(name: &str, level: i16) -> SupportedFeatureKey {
    SupportedFeatureKey::default().with_name(text(name)).with_min_version(0).with_max_version(level)
}

fn finalized(name: &str, level: i16) -> FinalizedFeatureKey {
    FinalizedFeatureKey::default().with_name(text(name)).with_min_version_level(level).with_max_version_level(level)
}

/// Letters, digits, dots and hyphens, the last two not at either end.
fn is_software_text(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
    let is_outer = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    text.chars().all(is_inner) && is_outer(text.chars().next()) && is_outer(text.chars().next_back())
}

/// The fields of the request in wire order, each with its versions and its encoding. The request is checked against
/// this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        since(3, "client_software_name", Text),
        since(3, "client_software_version", Text),
        since(5, "cluster_id", Text),
        since(5, "node_id", Fixed(4)),
    ]
};

#[cfg(test)]
mod tests;
