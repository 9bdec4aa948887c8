//! Finds the address of an HTTP client that connects through reverse proxies.
//!
//! Each proxy appends the address of its own client to the header `X-Forwarded-For`, but a client can send that header
//! too. So the list is read from its end, and only while the address that has reported an entry is trusted. If only
//! 10.0.0.1 is trusted, and it sends `192.0.2.1, 198.51.100.7`, the client is 198.51.100.7.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use axum::http::HeaderMap;
use ipnet::IpNet;
use thiserror::Error;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// The proxies whose `X-Forwarded-For` is believed. In the settings, this is a list of addresses and networks,
/// separated by commas.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(Vec<IpNet>);

#[derive(Debug, Error)]
#[error("{0:?} is not an IP address or a network; write it as 10.0.0.1 or 10.0.0.0/24")]
pub struct InvalidProxy(String);

impl TrustedProxies {
    pub fn include(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// The client of a request that has arrived from `peer`. A proxy that names no valid address is the client itself.
    pub fn client_of(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        // The entries are split as bytes, so that a client cannot hide the last one by sending invalid text before it.
        let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));

        let mut client = peer;
        while self.include(client)
            && let Some(address) = entries.next().and_then(parse_entry)
        {
            client = address;
        }
        client.to_canonical()
    }
}

impl FromStr for TrustedProxies {
    type Err = InvalidProxy;

    fn from_str(list: &str) -> Result<Self, InvalidProxy> {
        let parse = |entry: &str| {
            let network = entry.parse::<IpNet>().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from));
            network.map_err(|_| InvalidProxy(entry.to_owned()))
        };
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(parse).collect::<Result<_, _>>().map(Self)
    }
}

/// Some proxies add the port.
fn parse_entry(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?.trim();
    text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}
