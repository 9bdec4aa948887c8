//! Handles Kafka's PushTelemetry request (KIP-714), with which a client sends its own metrics to the broker. Daybook
//! validates and counts the request, so that clients work as with Kafka, but does not keep the metrics.

use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::telemetry::Push;
use crate::wire::messages::{PushTelemetryRequest, PushTelemetryResponse};

/// None, gzip, snappy, lz4, zstd.
const COMPRESSIONS: std::ops::RangeInclusive<i8> = 0..=4;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let push = Push {
        subscription_id: request.subscription_id,
        is_terminating: request.terminating,
        is_known_compression: COMPRESSIONS.contains(&request.compression_type),
        bytes: request.metrics.len(),
    };
    let catalog = broker.shards.catalog();
    let instance = request.client_instance_id;
    let now_ms = broker.monotonic_ms();
    let judged = broker.telemetry.push(catalog.dynamic_configs(), instance, &caller.as_client(), push, now_ms);
    if judged.is_ok() {
        broker.meter.pushed(request.metrics.len());
    }
    PushTelemetryResponse::default().with_error_code(error_code::code(judged.err()))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("client_instance_id", Fixed(16)),
        always("subscription_id", Fixed(4)),
        always("terminating", Fixed(1)),
        always("compression_type", Fixed(1)),
        always("metrics", Blob),
    ]
};
