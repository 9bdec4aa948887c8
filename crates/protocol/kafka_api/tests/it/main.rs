//! Tests the Kafka API over TCP, on a real shard.

mod access_rules;
mod access_table;
mod administration;
mod contracts;
mod deleting_records;
mod every_version;
mod fetching;
mod group_kinds;
mod harness;
mod large_requests;
mod misbehaving_clients;
mod newest_versions;
mod producing;
mod requests;
mod sharing;
mod signing_in;
mod spread_topics;
mod topics;
mod transactions;

use daybook_kafka_api::kafka_apis;
