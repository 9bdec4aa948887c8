//! `daybook-bench sign-in`: opens connections at a fixed rate, signs in on each and closes it.

use std::time::Duration;

use daybook_client::addresses::Protocol;
use daybook_client::output::{Column, TextTable, print_json};
use daybook_client::session::Session;
use daybook_kafka_client::Wire;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::arguments::SignInBench;
use crate::report::{Latencies, Quantiles};

/// Beyond this many unfinished sign-ins, the rate falls instead.
const UNFINISHED_MAX: usize = 64;

#[derive(Serialize)]
struct SignInReport {
    bench: &'static str,
    sign_ins_per_second: f64,
    /// From the scheduled start of the connection until it is signed in.
    signed_in_ms: Quantiles,
}

pub async fn run(session: &Session, bench: &SignInBench) -> anyhow::Result<()> {
    let options = session.wire_options()?;
    let address = session.address(Protocol::Kafka)?.split(',').next().unwrap_or_default().trim();
    let start = Instant::now();
    let span = Duration::try_from_secs_f64(bench.seconds)?;
    let mut unfinished = JoinSet::new();
    let mut latencies = Latencies::new();
    let mut due = start;
    while start.elapsed() < span {
        let address = address.to_owned();
        let options = options.clone();
        unfinished.spawn(async move { Wire::connect(&address, options).await.map(|_| due.elapsed()) });
        if unfinished.len() >= UNFINISHED_MAX
            && let Some(finished) = unfinished.join_next().await
        {
            latencies.record(finished??, 1);
        }
        due += Duration::from_secs(1) / bench.rate;
        sleep_until(due).await;
    }
    while let Some(finished) = unfinished.join_next().await {
        latencies.record(finished??, 1);
    }
    let signed_in_ms = latencies.quantiles();
    let sign_ins_per_second = signed_in_ms.count as f64 / start.elapsed().as_secs_f64();
    if session.is_json {
        return print_json(&SignInReport { bench: "sign-in", sign_ins_per_second, signed_in_ms });
    }
    let mut table = TextTable::new(&["SIGN-INS/S", "P50 MS", "P99 MS", "MAX MS"].map(Column::Number));
    table.row(
        [sign_ins_per_second, signed_in_ms.p50, signed_in_ms.p99, signed_in_ms.max].map(|value| format!("{value:.2}")),
    );
    table.print()
}
