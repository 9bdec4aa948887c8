//! Keeps a URL that comes from a row away from the server's own networks.
//!
//! A name is checked in the resolver of the HTTP client, so the checked address is the one that is connected, however
//! often the name changes its meaning. The client uses no proxy, which would resolve the name by itself.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};

use daybook_connector_api::sink::{TargetError, TargetOptions};
use daybook_net::http::client_builder;
use ipnet::IpNet;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Url};

/// IANA's special-purpose ranges, multicast, Azure's host address, and all of IPv6 except global unicast.
static NOT_PUBLIC: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    networks_in(
        "0.0.0.0/8, 10.0.0.0/8, 100.64.0.0/10, 127.0.0.0/8, 168.63.129.16, 169.254.0.0/16, 172.16.0.0/12, 192.0.0.0/24,
         192.0.2.0/24, 192.88.99.0/24, 192.168.0.0/16, 198.18.0.0/15, 198.51.100.0/24, 203.0.113.0/24, 224.0.0.0/3,
         ::/3, 2001::/23, 2001:db8::/32, 2002::/16, 3fff::/20, 4000::/2, 8000::/1",
    )
    .expect("the list is valid")
});
const REFUSAL: &str =
    "the URL of the row does not lead to a public address; the option allow_networks can allow others";

/// The public addresses, and the networks of the option `allow_networks`.
#[derive(Clone)]
pub(super) struct AllowedAddresses {
    others: Arc<[IpNet]>,
}

impl AllowedAddresses {
    pub fn of(options: &TargetOptions) -> Result<Self, TargetError> {
        let others = networks_in(options.get("allow_networks").unwrap_or_default()).ok_or_else(|| {
            TargetError::invalid("the option allow_networks must be a list such as '10.1.0.0/16, 192.168.0.7'")
        })?;
        Ok(Self { others: others.into() })
    }

    /// A client that resolves names only to allowed addresses. Its URLs must have passed [`Self::check_literal`].
    pub fn client(&self, options: &TargetOptions) -> Result<Client, TargetError> {
        Ok(client_builder(&options.tls()?).no_proxy().dns_resolver(Arc::new(self.clone())).build()?)
    }

    /// Checks a host that is an address, which the client does not resolve. The URL has it in its usual notation.
    pub fn check_literal(&self, url: &Url) -> Result<(), String> {
        match url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse() {
            Ok(address) if !self.contains(address) => Err(REFUSAL.to_owned()),
            _ => Ok(()),
        }
    }

    fn contains(&self, address: IpAddr) -> bool {
        let is_in = |networks: &[IpNet]| networks.iter().any(|network| network.contains(&address.to_canonical()));
        !is_in(&NOT_PUBLIC) || is_in(&self.others)
    }
}

impl Resolve for AllowedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        let allowed = self.clone();
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.retain(|address| allowed.contains(address.ip()));
            if addresses.is_empty() { Err(REFUSAL.into()) } else { Ok(Box::new(addresses.into_iter()) as Addrs) }
        })
    }
}

fn networks_in(list: &str) -> Option<Vec<IpNet>> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| item.parse().or_else(|_| item.parse::<IpAddr>().map(IpNet::from)).ok()).collect()
}

#[cfg(test)]
mod tests;
