//! Opens the further Kafka ports of the setting `kafka.extra_listeners`, and decides which address each Kafka listener
//! advertises.
//!
//! A Kafka client connects to the addresses in the server's metadata. Clients inside and outside a container network
//! need different ones, so each group gets its own listener.

use std::collections::BTreeMap;

use anyhow::Context;
use daybook_command::HostPort;
use daybook_kafka_api::{Advertised, Server};
use daybook_settings::{Address, Settings};

use crate::member::member_host;

/// Binds the further listeners, and returns their advertised addresses by name.
pub(crate) async fn bind_extra(server: &mut Server, settings: &Settings) -> anyhow::Result<BTreeMap<String, HostPort>> {
    let mut addresses = BTreeMap::new();
    for extra in &settings.kafka.extra_listeners {
        let failed = || format!("can't listen on {} for {} in kafka.extra_listeners", extra.listen, extra.name);
        let mut resolved = tokio::net::lookup_host(extra.listen.to_string()).await.with_context(failed)?;
        let listen = resolved.next().with_context(failed)?;

        let advertised = advertised(settings, &extra.listen, extra.advertised.as_ref());
        let bound = server.bind_extra(&extra.name, listen, advertised.clone()).await.with_context(failed)?;
        tracing::info!(name = extra.name, address = %bound, "opened a further Kafka listener");
        addresses.insert(extra.name.clone(), advertised.address(bound.port()));
    }
    Ok(addresses)
}

/// What the listener on `listen` advertises. `configured` is the advertised address that the operator has set for it.
pub(crate) fn advertised(settings: &Settings, listen: &Address, configured: Option<&Address>) -> Advertised {
    let named = configured.into_iter().chain([listen]).find(|address| !address.is_wildcard());
    Advertised {
        host: named.map_or_else(|| member_host(settings), |address| address.host.clone()),
        // 0 stands for the port that was bound.
        port: configured.map_or(0, |address| address.port),
        // If the operator has named no host, the one at which a client has arrived may replace `host`.
        follows_arrival: named.is_none(),
    }
}
