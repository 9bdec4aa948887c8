//! Chooses the addresses of the brokers that a Kafka client is given.
//!
//! A client connects to whatever address a broker names in its responses. A client on the host and one in a container
//! network need different addresses for the same broker. So each connection records its [`Arrival`]: the listener and
//! the host at which it came in.
//!
//! A single node that has no configured host names the one that the client has used. In a cluster, all members must
//! name the same address for a broker. The operator can then add listeners with names, and a client gets the listeners
//! of the same name on all members.

use std::net::{IpAddr, SocketAddr};

use daybook_command::{HostPort, Listeners};
use daybook_listen::Remote;

use crate::broker::{Broker, Endpoint};
use crate::wire::{StrBytes, text};

/// The address that the clients of one listener are given for this broker.
#[derive(Clone, Debug)]
pub struct Advertised {
    pub host: String,
    /// 0 means the port that was bound.
    pub port: u16,
    /// Whether the operator has named no host, so that the one at which a client arrived may replace `host`.
    pub follows_arrival: bool,
}

/// A further listener that is bound.
#[derive(Clone, Debug)]
pub(crate) struct ExtraListener {
    pub name: String,
    pub bound: SocketAddr,
    pub advertised: Advertised,
}

/// Where a connection arrived. The default is the main listener at its advertised address.
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    extra: Option<ExtraListener>,
    /// The host that the client connected to, if its listener [follows that](Advertised::follows_arrival).
    host: Option<StrBytes>,
}

impl Advertised {
    /// The address of a listener that is bound to `bound_port`.
    pub fn address(&self, bound_port: u16) -> HostPort {
        HostPort { host: self.host.clone(), port: if self.port == 0 { bound_port } else { self.port } }
    }
}

impl Arrival {
    /// Finds the listener at which a client has arrived, and the address to advertise to it. `local` is the server's
    /// end of the connection.
    pub fn at(local: SocketAddr, remote: &Remote, main: &Advertised, extras: &[ExtraListener]) -> Self {
        let accepts =
            |bound: SocketAddr| bound == local || (bound.ip().is_unspecified() && bound.port() == local.port());
        let extra = extras.iter().find(|extra| accepts(extra.bound));
        let advertised = extra.map_or(main, |extra| &extra.advertised);

        // A client with TLS compares the host with the certificate, which usually has names and no IP addresses.
        let host = match &remote.server_name {
            Some(name) => name.to_string(),
            None => local.ip().to_canonical().to_string(),
        };
        Self { extra: extra.cloned(), host: advertised.follows_arrival.then(|| text(host)) }
    }

    /// The endpoint at which the client reaches this broker.
    pub fn own_endpoint(&self, broker: &Broker) -> Endpoint {
        let mut own = broker.advertised.clone();
        if let Some(extra) = &self.extra {
            let address = extra.advertised.address(extra.bound.port());
            own.host = text(address.host);
            own.port = address.port.into();
        }

        // All members must report the same address for a broker, because clients reconnect whenever it changes.
        own.host = match &self.host {
            Some(arrived) if !broker.shards.of_whole_request().is_replicated() => arrived.clone(),
            _ => self.reachable(own.host),
        };
        own
    }

    /// The host and port at which the client reaches another member: its listener of the same name, or else its main one.
    pub fn address_of(&self, member: &Listeners) -> (StrBytes, i32) {
        let named = self.extra.as_ref().and_then(|extra| member.extra_kafka.get(&extra.name));
        let address = named.unwrap_or(&member.kafka);
        (self.reachable(text(address.host.clone())), address.port.into())
    }

    /// Members that know each other by loopback addresses share a machine, and the client has shown how it reaches that.
    fn reachable(&self, host: StrBytes) -> StrBytes {
        let is_loopback = || &*host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let arrived = self.host.clone().filter(|_| is_loopback());
        arrived.unwrap_or(host)
    }
}
