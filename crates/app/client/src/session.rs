//! The flags that all commands share, and the [`Session`] that is made from them. It knows which server to reach, as
//! which user, and whether to print JSON. Commands open their connections through it.

use std::future::Future;

use anyhow::Context;
use clap::Args;
use daybook_kafka_client::{Cluster, ClusterOptions, WireOptions};

use crate::addresses::{Addresses, FoundAddresses, Protocol};
use crate::credentials::Credentials;
use crate::profiles::PROFILE_VARIABLE;

/// The flags that every command accepts.
#[derive(Debug, Args)]
pub struct GlobalFlags {
    /// Use the addresses and credentials that `daybook profile set` has saved under this name.
    #[arg(long, global = true, value_name = "NAME", env = PROFILE_VARIABLE)]
    pub profile: Option<String>,

    /// Print JSON instead of a table.
    #[arg(long, global = true)]
    pub json: bool,

    #[command(flatten)]
    pub addresses: Addresses,

    #[command(flatten)]
    pub credentials: Credentials,
}

/// The server that a command acts on, its credentials, and the form of its output.
#[derive(Clone, Debug)]
pub struct Session {
    pub addresses: Addresses,
    pub found: FoundAddresses,
    pub is_json: bool,
    pub credentials: Credentials,
}

impl From<GlobalFlags> for Session {
    fn from(flags: GlobalFlags) -> Self {
        Self::new(flags.addresses, flags.credentials, flags.json)
    }
}

impl Session {
    pub fn new(addresses: Addresses, mut credentials: Credentials, is_json: bool) -> Self {
        // The other listeners of that server must not receive a password without encryption.
        let is_https = addresses.http.as_ref().is_some_and(|address| address.starts_with("https://"));
        credentials.tls |= is_https && addresses.bootstrap.is_none() && addresses.sql.is_none();
        Self { addresses, found: FoundAddresses::default(), is_json, credentials }
    }

    pub async fn connect(&self) -> anyhow::Result<Cluster> {
        let options = ClusterOptions { wire: self.wire_options()?, ..ClusterOptions::default() };
        Ok(Cluster::connect(self.address(Protocol::Kafka)?, options).await?)
    }

    pub fn wire_options(&self) -> anyhow::Result<WireOptions> {
        Ok(WireOptions { tls: self.credentials.tls()?, sasl: self.credentials.sasl()?, ..WireOptions::default() })
    }

    /// Connects for long-running work: retries across a server restart, like Kafka's producer (`delivery.timeout.ms`).
    pub async fn connect_with_retries(&self) -> anyhow::Result<Cluster> {
        let options =
            ClusterOptions { wire: self.wire_options()?, retry_timeout_ms: 30_000, ..ClusterOptions::default() };
        Ok(Cluster::connect(self.address(Protocol::Kafka)?, options).await?)
    }
}

/// Runs a command on this thread. Commands mostly wait for the server, so more threads would not help.
pub fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("starting the runtime")?;
    let result = runtime.block_on(command);
    // A thread blocked on standard input cannot be stopped, so do not wait for it.
    daybook_world::drop_in_background(runtime);
    result
}
