//! Client quotas (KIP-13, KIP-55, KIP-124, KIP-612): rate limits for producing, fetching, processing time and
//! connections, and the throttle time for exceeding them.
//!
//! The configured quotas are in the catalog; this module holds only measurements. A client without a quota costs only a
//! lookup.

pub(crate) mod entity;
mod rate;

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use daybook_catalog::{Catalog, DynamicConfigs};
use daybook_command::ResourceKind;
use parking_lot::Mutex;

use self::entity::{Entity, Name};
use self::rate::{Rate, WINDOW_MS};

pub(crate) const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
pub(crate) const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";
pub(crate) const REQUEST_PERCENTAGE: &str = "request_percentage";
pub(crate) const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";
pub(crate) const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

/// Clients choose their ids, so there may be any number of them.
const SENSORS_MAX: usize = 10_000;

/// The user and client id that a request is counted for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaClient<'a> {
    pub user: &'a str,
    pub client_id: &'a str,
}

/// The quantity that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Measure {
    /// Bytes of produce requests.
    Produce,
    /// Bytes of records in fetch answers.
    Fetch,
    /// Time in which the server was busy with its requests.
    Requests,
}

/// The clients that share a measurement: a user, a client id, or a client id of a user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Sensor {
    Client { measure: Measure, user: String, client_id: String },
    Ip(IpAddr),
}

/// The measured rates of all clients.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    sensors: Mutex<HashMap<Sensor, Rate>>,
}

impl Measure {
    fn key(self) -> &'static str {
        match self {
            Self::Produce => PRODUCER_BYTE_RATE,
            Self::Fetch => CONSUMER_BYTE_RATE,
            Self::Requests => REQUEST_PERCENTAGE,
        }
    }
}

impl Quotas {
    /// Records `value` for the client and returns its throttle time in milliseconds.
    pub fn record(&self, catalog: &Catalog, measure: Measure, client: QuotaClient<'_>, value: f64, now_ms: u64) -> u32 {
        let Some((sensor, bound)) = client_quota(catalog.dynamic_configs(), measure, client) else { return 0 };
        let throttle_ms = self.with(sensor, now_ms, |rate| {
            rate.record(value, now_ms);
            rate.throttle_ms(bound, now_ms)
        });
        // As in Kafka, the request quota throttles for at most one window, because it also delays requests that would
        // end the throttling.
        if measure == Measure::Requests { throttle_ms.min(WINDOW_MS as u32) } else { throttle_ms }
    }

    /// Records the processing time of a request.
    pub fn record_request(&self, catalog: &Catalog, client: QuotaClient<'_>, busy: Duration, now_ms: u64) -> u32 {
        self.record(catalog, Measure::Requests, client, busy.as_secs_f64() * 100.0, now_ms)
    }

    /// Reverts a recorded value, because the response was not sent.
    pub fn unrecord(&self, catalog: &Catalog, measure: Measure, client: QuotaClient<'_>, value: f64, now_ms: u64) {
        if let Some((sensor, _)) = client_quota(catalog.dynamic_configs(), measure, client) {
            self.with(sensor, now_ms, |rate| rate.record(-value, now_ms));
        }
    }

    /// The maximum that a client may receive in one measurement window. A larger response would throttle it for a long
    /// time.
    pub fn window_max(&self, catalog: &Catalog, measure: Measure, client: QuotaClient<'_>) -> Option<usize> {
        let (_, bound) = client_quota(catalog.dynamic_configs(), measure, client)?;
        Some((bound * rate::WHOLE_WINDOWS as f64) as usize)
    }

    /// Records a connection from `ip`. A connection over the quota is not recorded; the result is the delay in
    /// milliseconds before it is closed.
    pub fn record_connection(&self, catalog: &Catalog, ip: IpAddr, now_ms: u64) -> u32 {
        let Some(bound) = ip_quota(catalog.dynamic_configs(), ip) else { return 0 };
        self.with(Sensor::Ip(ip), now_ms, |rate| {
            rate.record(1.0, now_ms);
            let throttle_ms = rate.throttle_ms(bound, now_ms);
            if throttle_ms > 0 {
                rate.record(-1.0, now_ms);
            }
            throttle_ms
        })
    }

    fn with<T>(&self, sensor: Sensor, now_ms: u64, act: impl FnOnce(&mut Rate) -> T) -> T {
        let mut sensors = self.sensors.lock();
        if sensors.len() >= SENSORS_MAX && !sensors.contains_key(&sensor) {
            // Remove sensors that were unused for a whole window.
            sensors.retain(|_, rate| !rate.is_over(now_ms));
            if sensors.len() >= SENSORS_MAX {
                let longest = sensors.iter().min_by_key(|(_, rate)| rate.last_ms()).map(|(sensor, _)| sensor.clone());
                longest.map(|sensor| sensors.remove(&sensor));
            }
        }
        act(sensors.entry(sensor).or_default())
    }
}

/// The quota of a client and the sensor that measures it. As in Kafka, the most specific entity with a quota applies.
fn client_quota(configs: &DynamicConfigs, measure: Measure, client: QuotaClient<'_>) -> Option<(Sensor, f64)> {
    configs.of_kind(ResourceKind::ClientQuota).next()?;
    let QuotaClient { user, client_id } = client;
    let candidates = [
        (Some(Name::of(user)), Some(Name::of(client_id))),
        (Some(Name::of(user)), Some(Name::Default)),
        (Some(Name::of(user)), None),
        (Some(Name::Default), Some(Name::of(client_id))),
        (Some(Name::Default), Some(Name::Default)),
        (Some(Name::Default), None),
        (None, Some(Name::of(client_id))),
        (None, Some(Name::Default)),
    ];
    candidates.into_iter().find_map(|(of_user, of_client)| {
        let shares = |part: &Option<Name>, name: &str| if part.is_some() { name.to_owned() } else { String::new() };
        let user = shares(&of_user, user);
        let client_id = shares(&of_client, client_id);
        let entity = Entity { user: of_user, client_id: of_client, ip: None };
        let bound = bound(configs, &entity, measure.key())?;
        Some((Sensor::Client { measure, user, client_id }, bound))
    })
}

fn ip_quota(configs: &DynamicConfigs, ip: IpAddr) -> Option<f64> {
    let of = |name| bound(configs, &Entity { ip: Some(name), ..Entity::default() }, CONNECTION_CREATION_RATE);
    configs.of_kind(ResourceKind::ClientQuota).next()?;
    of(Name::Of(ip.to_string())).or_else(|| of(Name::Default))
}

fn bound(configs: &DynamicConfigs, entity: &Entity, key: &str) -> Option<f64> {
    let set = configs.of(ResourceKind::ClientQuota, &entity.encode())?;
    set.get(key)?.parse().ok().filter(|bound| *bound > 0.0)
}

#[cfg(test)]
mod tests;
