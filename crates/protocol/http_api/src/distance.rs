//! The HTTP routes below `/distances`, which show how far consumers, views, sinks and other *readers* are behind. The
//! console and `daybook status` use them. Every member answers from its own measurements, with or without a leader.
//!
//! Where to look:
//!
//! - Readers, and what is stuck: `readers.rs`.
//! - Rates of topics, partitions and keys: `topics.rs`.
//! - The recent past: `history.rs`.
//! - The flow of data: `graph.rs`.
//! - The checks of contracts: `contracts.rs`.
//!
//! A reader's *distance* is its lag together with its status. A *contract* is a requirement in the configs of a topic,
//! such as "records can be replayed for one day". The `Sampler` takes the measurements of this *member*, which is one
//! node of the cluster.

mod contracts;
mod graph;
mod history;
mod readers;
mod topics;

use daybook_listen::route::{Permission, Route, Routes};
use daybook_sampler::Sampler;

pub fn routes(sampler: Sampler) -> Routes {
    let each = || Permission::ByHandler("DESCRIBE on each item and on its topic");
    let topic = || Permission::ByHandler("DESCRIBE on the topic");
    let records = Permission::ByHandler("READ on the topic");
    let configs = Permission::ByHandler("DESCRIBE and DESCRIBE_CONFIGS on the topic, and DESCRIBE on each reader");
    let plotted = Permission::ByHandler("DESCRIBE on the cluster, on the topic, or on the reader and all its topics");

    Routes::group("Distances", sampler)
        .add(Route::get("/distances/readers", "List readers and their lag, worst first", each()), readers::list)
        .add(
            Route::get("/distances/positions", "List the lag of a reader in each partition", each()),
            readers::positions,
        )
        .add(Route::get("/distances/stuck", "List what is stuck, with a remedy for each", each()), readers::stuck)
        .add(Route::get("/distances/contracts", "Check the contracts of topics", configs), contracts::list)
        .add(Route::get("/distances/topics", "List topics, busiest first", topic()), topics::list)
        .add(
            Route::get("/distances/topics/{topic}/partitions", "List partitions, busiest first", topic()),
            topics::partitions,
        )
        .add(Route::get("/distances/topics/{topic}/keys", "List the most frequent keys", records), topics::keys)
        .add(Route::get("/distances/graph", "Get the graph of topics and their readers", each()), graph::show)
        .add(
            Route::get("/distances/history", "Get recent measurements of this member, a topic or a reader", plotted),
            history::show,
        )
        .finish()
}
