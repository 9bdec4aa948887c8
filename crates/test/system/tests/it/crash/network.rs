//! Connections that end when the server does.

use daybook_kafka_client::{ClientError, Cluster, ClusterOptions, KafkaCode, Wire, WireError, WireOptions};
use daybook_types::FaultKind;

/// Why a client stopped.
#[derive(Debug)]
pub enum Stop {
    /// The server is gone, or about to go.
    Gone,
    /// A violation of the server's guarantees.
    Fault(String),
}

impl From<WireError> for Stop {
    fn from(error: WireError) -> Self {
        match error.kind() {
            FaultKind::RetryLater if !matches!(error, WireError::AnswerTimeout { .. }) => Self::Gone,
            _ => Self::Fault(error.to_string()),
        }
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Wire(error) | ClientError::NoBroker { last: error, .. } => error.into(),
            // Errors that a stopping server may return.
            error if error.code().is_some_and(KafkaCode::is_retriable) => Self::Gone,
            error => Self::Fault(error.to_string()),
        }
    }
}

pub async fn connect(address: &str) -> Result<Wire, Stop> {
    Ok(Wire::connect(address, WireOptions::default()).await?)
}

/// A client without retries, for workloads that run until the server is killed.
pub async fn cluster_without_retries(address: &str) -> Result<Cluster, Stop> {
    let options = ClusterOptions { retry_timeout_ms: 0, ..ClusterOptions::default() };
    Ok(Cluster::connect(address, options).await?)
}

/// A client for checks between kills, when no request may fail.
pub async fn cluster(address: &str) -> Result<Cluster, String> {
    Cluster::connect(address, ClusterOptions::default()).await.map_err(|error| error.to_string())
}
