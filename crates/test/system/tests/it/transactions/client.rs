//! librdkafka client configuration, and the errors that are expected during kills.

use std::sync::Arc;

use daybook_test_history::transactions::{Isolation, RecordId};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, ProducerContext};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, ClientContext};

use crate::transactions::recorder::Recorder;

/// The group of the transformers.
pub const GROUP: &str = "transformers";

/// Writes down what was delivered.
pub struct Deliveries(Arc<Recorder>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<RecordId>;

    fn delivery(&self, result: &DeliveryResult<'_>, id: Box<RecordId>) {
        if let Ok(message) = result {
            self.0.delivered(*id, message.offset());
        }
    }
}

fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config.set("reconnect.backoff.ms", "10").set("reconnect.backoff.max.ms", "100");
    // After it has lost all brokers, librdkafka 2.16 can wait without end for a coordinator that it has discarded.
    // docs/reference/kafka.md recommends this setting for that reason.
    config.set("metadata.recovery.strategy", "none");
    config
}

pub fn producer(
    bootstrap: &str,
    transactional_id: u32,
    timeout_ms: u32,
    recorder: &Arc<Recorder>,
) -> BaseProducer<Deliveries> {
    client(bootstrap)
        .set("transactional.id", format!("id-{transactional_id}"))
        .set("transaction.timeout.ms", timeout_ms.to_string())
        .set("linger.ms", "0")
        .set("retry.backoff.ms", "20")
        .create_with_context(Deliveries(Arc::clone(recorder)))
        .unwrap()
}

pub fn consumer(bootstrap: &str, isolation: Isolation) -> BaseConsumer {
    let isolation = match isolation {
        Isolation::Committed => "read_committed",
        Isolation::Uncommitted => "read_uncommitted",
    };
    client(bootstrap)
        .set("group.id", GROUP)
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "50")
        .set("isolation.level", isolation)
        .create()
        .unwrap()
}

/// How to recover from an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Retry, because the outcome is unknown.
    Retry,
    /// To abort the transaction.
    Abort,
    /// To make another producer.
    Fenced,
}

/// Errors that a kill, a fence or a timeout explains. Any other is a fault.
pub fn remedy(doing: &str, error: &KafkaError) -> Result<Remedy, String> {
    let fault = || Err(format!("{doing}: {error}"));
    match error {
        KafkaError::Transaction(error) if error.is_fatal() => match error.code() {
            RDKafkaErrorCode::Fenced | RDKafkaErrorCode::ProducerFenced | RDKafkaErrorCode::InvalidProducerEpoch => {
                Ok(Remedy::Fenced)
            }
            _ => fault(),
        },
        KafkaError::Transaction(error) if error.txn_requires_abort() => Ok(Remedy::Abort),
        KafkaError::Transaction(error) if error.is_retriable() => Ok(Remedy::Retry),
        KafkaError::Flush(RDKafkaErrorCode::OperationTimedOut) => Ok(Remedy::Retry),
        _ => fault(),
    }
}

/// Whether this consumer error is expected while the server is killed. `UnknownPartition` is the library's own error
/// for a partition without a leader.
pub fn is_transient(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::AllBrokersDown
                | RDKafkaErrorCode::OperationTimedOut
                | RDKafkaErrorCode::RequestTimedOut
                | RDKafkaErrorCode::WaitingForCoordinator
                | RDKafkaErrorCode::CoordinatorNotAvailable
                | RDKafkaErrorCode::NotLeaderForPartition
                | RDKafkaErrorCode::NotCoordinator
                | RDKafkaErrorCode::LeaderNotAvailable
                | RDKafkaErrorCode::UnknownPartition
                | RDKafkaErrorCode::DestroyBroker
        )
    )
}
