//! Finds the address at which a command reaches its server.
//!
//! A command takes all its addresses from one source: the flags, the profile or the environment, in that order. That source
//! may name only some ports of a server. The command then asks that server for the port that it needs.
//!
//! The default ports apply only if the user has set no address. So a command never acts on another server by accident.
//!
//! `Session` is what one command knows about its server: the `addresses` that the user gave, those that were `found` by
//! asking, and the credentials. A *profile* is a saved set of such options. The *instance id* is a random value that a
//! server chooses at each start.

use std::net::IpAddr;
use std::sync::OnceLock;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use daybook_kafka_client::{ClusterOptions, Reconnects, Wire, WireError};
use serde::Deserialize;

use crate::session::{Session, block_on};
use crate::{http, sql};

/// Environment variable with the server's Kafka address.
pub const BOOTSTRAP_VARIABLE: &str = "DAYBOOK_BOOTSTRAP";
/// Environment variable with the server's HTTP address.
pub const HTTP_VARIABLE: &str = "DAYBOOK_HTTP";
/// Environment variable with the server's SQL address.
pub const SQL_VARIABLE: &str = "DAYBOOK_SQL";

const HEADING: &str = "Selecting the server (one address is enough)";

/// The addresses that the user has given.
///
/// clap does not read their variables, because it would pass the values to the flags of `serve` that have the same names.
#[derive(Clone, Debug, Default, Args)]
pub struct Addresses {
    /// Kafka address, HOST:PORT; separate several with commas [env: DAYBOOK_BOOTSTRAP] [default: 127.0.0.1:9092]
    #[arg(long, global = true, help_heading = HEADING, value_name = "ADDR")]
    pub bootstrap: Option<String>,

    /// HTTP address, HOST:PORT [env: DAYBOOK_HTTP] [default: 127.0.0.1:2113]
    #[arg(long, global = true, help_heading = HEADING, value_name = "ADDR")]
    pub http: Option<String>,

    /// SQL address, HOST:PORT [env: DAYBOOK_SQL] [default: 127.0.0.1:5433]
    #[arg(long, global = true, help_heading = HEADING, value_name = "ADDR")]
    pub sql: Option<String>,
}

/// The addresses that the server has reported, in the order of [`Protocol`].
pub type FoundAddresses = [OnceLock<String>; 3];

#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    Kafka,
    Http,
    Sql,
}

/// The answer of one listener, and the address at which it was reached.
struct Description {
    address: String,
    /// `instance=ID kafka=ADDR http=ADDR sql=ADDR`
    line: String,
}

impl Addresses {
    /// Reads the environment variables. An empty one counts as set, so that a mistake in a script is an error.
    pub fn from_environment() -> Self {
        let variable = |name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        Self { bootstrap: variable(BOOTSTRAP_VARIABLE), http: variable(HTTP_VARIABLE), sql: variable(SQL_VARIABLE) }
    }

    /// Returns these addresses, or `others` if there is none. The two are never mixed, because they can name two servers.
    pub fn or(self, others: Self) -> Self {
        if self.first().is_some() { self } else { others }
    }

    /// The address to ask for the others. HTTP is first, because it also answers while the cluster has no leader.
    pub fn first(&self) -> Option<(Protocol, &str)> {
        [Protocol::Http, Protocol::Sql, Protocol::Kafka].into_iter().find_map(|each| Some((each, self.of(each)?)))
    }

    fn of(&self, protocol: Protocol) -> Option<&str> {
        match protocol {
            Protocol::Kafka => self.bootstrap.as_deref(),
            Protocol::Http => self.http.as_deref(),
            Protocol::Sql => self.sql.as_deref(),
        }
    }
}

impl Session {
    /// The server's address for `protocol`. Blocks while the server is asked, which happens at most once.
    pub fn address(&self, protocol: Protocol) -> anyhow::Result<&str> {
        let found = &self.found[protocol as usize];
        if let Some(address) = self.addresses.of(protocol).or(found.get().map(String::as_str)) {
            return Ok(address);
        }
        let Some((given_protocol, given)) = self.addresses.first() else { return Ok(protocol.default_address()) };

        let failure = || format!("can't find the address for {} of the server at {given}", protocol.flag());
        let named = self.describe(given_protocol, given).with_context(failure)?;
        let address = self.find(protocol, &named).with_context(failure)?;
        Ok(found.get_or_init(|| address))
    }

    /// Returns an address at which the server that gave the answer `named` serves `protocol`.
    ///
    /// Behind a tunnel or a forwarded port, the address that a server reports can lead to another server. So each candidate
    /// must report the same instance id.
    fn find(&self, protocol: Protocol, named: &Description) -> anyhow::Result<String> {
        let instance = named.field("instance")?;
        let mut problems = Vec::new();
        for candidate in candidates(&named.address, named.field(protocol.field())?) {
            match self.describe(protocol, &candidate) {
                Ok(answer) if answer.field("instance")? == instance => return Ok(candidate),
                Ok(_) => problems.push(format!("another server answers at {candidate}")),
                Err(error) => problems.push(crate::error_advice::causes(&error)),
            }
        }
        Err(anyhow!("{}; give the address with {}", problems.join("; "), protocol.flag()))
    }

    /// Signs in to one listener, and asks it for the addresses of its server.
    fn describe(&self, protocol: Protocol, address: &str) -> anyhow::Result<Description> {
        #[derive(Deserialize)]
        struct SessionDocument {
            node: Option<String>,
        }

        let (address, line) = match protocol {
            Protocol::Kafka => self.describe_broker(address)?,
            Protocol::Http => (address, http::Client::at(self, address)?.get::<SessionDocument>("/session")?.node),
            Protocol::Sql => (address, sql::Connection::connect(address, &self.credentials)?.node_description),
        };
        let line = line.with_context(|| format!("{address} is still starting, or is not a Daybook server"))?;
        Ok(Description { address: address.to_owned(), line })
    }

    /// Asks the first broker of a list that answers.
    fn describe_broker<'a>(&self, bootstrap: &'a str) -> anyhow::Result<(&'a str, Option<String>)> {
        let ask_all = || block_on(self.ask_brokers(bootstrap));

        ensure!(!bootstrap.is_empty(), "the address is empty");
        // The caller can be inside a runtime, which cannot start another one on its thread.
        std::thread::scope(|scope| scope.spawn(ask_all).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    async fn ask_brokers<'a>(&self, bootstrap: &'a str) -> anyhow::Result<(&'a str, Option<String>)> {
        let options = self.wire_options()?;
        let mut reconnects = Reconnects::new(ClusterOptions::default().retry_timeout_ms);
        loop {
            let mut errors = Vec::new();
            for address in bootstrap.split(',').map(str::trim) {
                let asked = async { Wire::connect(address, options.clone()).await?.node_description().await };
                match asked.await {
                    Ok(line) => return Ok((address, line)),
                    Err(error) => errors.push(error),
                }
            }
            if !errors.iter().any(WireError::is_closed) || !reconnects.back_off().await {
                return Err(errors.pop().context("the address is empty")?.into());
            }
        }
    }
}

impl Protocol {
    fn flag(self) -> &'static str {
        ["--bootstrap", "--http", "--sql"][self as usize]
    }

    fn field(self) -> &'static str {
        ["kafka", "http", "sql"][self as usize]
    }

    fn default_address(self) -> &'static str {
        ["127.0.0.1:9092", "127.0.0.1:2113", "127.0.0.1:5433"][self as usize]
    }
}

impl Description {
    fn field(&self, name: &str) -> anyhow::Result<&str> {
        let value = self.line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        value.with_context(|| format!("the answer of {} has no field {name}", self.address))
    }
}

/// Where to look for a listener that advertises itself as `advertised`, if its server was reached at `given`.
///
/// The given host is first: it is known to be reachable, and to be named in the server's certificate.
fn candidates(given: &str, advertised: &str) -> Vec<String> {
    let port = advertised.rsplit(':').next().unwrap_or_default();
    let mut candidates = vec![format!("{}:{port}", host_of(given))];

    // The loopback address of a remote server would lead to this machine.
    if host_of(advertised) != host_of(given) && (is_loopback(given) || !is_loopback(advertised)) {
        candidates.push(advertised.to_owned());
    }
    candidates
}

/// The host of `HOST:PORT` or of a URL. An IPv6 address keeps its brackets.
fn host_of(address: &str) -> &str {
    let address = address.rsplit("://").next().unwrap_or_default().trim_end_matches('/');
    address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(address, |(host, _)| host)
}

fn is_loopback(address: &str) -> bool {
    let host = host_of(address).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests;
