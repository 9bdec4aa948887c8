//! Which port a listener takes, and which address it advertises.
//!
//! A port that the operator has set is used or the start fails. Otherwise a member of a cluster prefers the port of its last
//! run, because clients and other members know it, and takes a free port if it has to.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use anyhow::Context;
use daybook_command::HostPort;
use daybook_membership::Remembered;
use daybook_settings::{Address, Settings, Source};

/// When a node is killed, its SQL process ends a moment later, and holds the SQL port until then. The next start waits this
/// long for that port.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(10);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A listener of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Kafka,
    Http,
    Sql,
    Cluster,
}

impl Port {
    pub const ALL: [Self; 4] = [Self::Kafka, Self::Http, Self::Sql, Self::Cluster];

    /// The name of its section in the settings, of its flag, and of its field in the ready line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Http => "http",
            Self::Sql => "sql",
            Self::Cluster => "cluster",
        }
    }

    /// The settings `listen` and `advertised`.
    pub fn configured(self, settings: &Settings) -> (&Address, Option<&Address>) {
        match self {
            Self::Kafka => (&settings.kafka.listen, settings.kafka.advertised.as_ref()),
            Self::Http => (&settings.http.listen, settings.http.advertised.as_ref()),
            Self::Sql => (&settings.sql.listen, settings.sql.advertised.as_ref()),
            Self::Cluster => (&settings.cluster.listen, settings.cluster.advertised.as_ref()),
        }
    }

    /// The address at which others reach the listener that is bound to the port `bound`.
    pub(crate) fn advertised(self, settings: &Settings, bound: u16) -> HostPort {
        let (listen, advertised) = self.configured(settings);
        let mut hosts = [advertised, Some(listen), settings.kafka.advertised.as_ref(), Some(&settings.kafka.listen)]
            .into_iter()
            .flatten();
        let host = hosts
            .find(|address| !address.is_wildcard())
            .map_or_else(|| member_host(settings), |address| address.host.clone());
        HostPort { host, port: advertised.map(|address| address.port).filter(|port| *port != 0).unwrap_or(bound) }
    }

    /// Calls `bind` with each permitted address until one is not in use.
    pub(crate) async fn bind<T, F: Future<Output = io::Result<T>>>(
        self,
        settings: &Settings,
        remembered: &Remembered,
        mut bind: impl FnMut(SocketAddr) -> F,
    ) -> anyhow::Result<T> {
        let listen = self.configured(settings).0;
        let mut address = resolve(&listen.to_string())
            .with_context(|| format!("{listen} is not an address of this machine; use HOST:PORT"))?;

        let deadline = Instant::now() + RELEASE_WAIT_MAX;
        let mut bound = Err(io::ErrorKind::AddrInUse.into());
        for port in self.candidates(settings, remembered) {
            address.set_port(port);
            bound = bind(address).await;

            if is_in_use(&bound) && self == Self::Sql && remembered.ports.get(self.name()) == Some(&port) {
                tracing::warn!(port, "the SQL port of the last run is still in use; waiting for it");
                while is_in_use(&bound) && Instant::now() < deadline {
                    tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
                    bound = bind(address).await;
                }
            }
            if !is_in_use(&bound) {
                break;
            }
        }

        let callers = match self {
            Self::Kafka => "Kafka clients",
            Self::Http => "HTTP",
            Self::Sql => "SQL clients",
            Self::Cluster => "cluster members (--cluster)",
        };
        bound.with_context(|| format!("can't listen for {callers} on {listen}"))
    }

    /// The ports that the listener tries, in this order. The port 0 means any free one.
    pub fn candidates(self, settings: &Settings, remembered: &Remembered) -> Vec<u16> {
        let (listen, advertised) = self.configured(settings);
        let is_default =
            settings.entry(&format!("{}.listen", self.name())).is_some_and(|entry| entry.source == Source::Default);
        if listen.port != 0 && (!is_default || advertised.is_some_and(|address| address.port != 0)) {
            return vec![listen.port];
        }
        // A second server on one machine needs no flag for a port that it does not use.
        let is_second = self == Self::Cluster && settings.http.listen.port != Settings::defaults().http.listen.port;
        let port = if is_second { 0 } else { listen.port };
        if !remembered.in_cluster {
            return vec![port];
        }
        remembered.ports.get(self.name()).copied().into_iter().chain([port, 0]).collect()
    }
}

fn is_in_use<T>(bound: &io::Result<T>) -> bool {
    bound.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// The host at which the other members reach this one. A listener on every interface is reachable there too.
pub fn member_host(settings: &Settings) -> String {
    settings.cluster.advertised.as_ref().unwrap_or(&settings.cluster.listen).host.clone()
}

/// Blocks while a name is looked up.
pub(crate) fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}
