//! The HTTP route for the console's diagram of the flow of data: from sources through topics, tables and views to sinks
//! and consumer groups. Each node has its rate, and each reader its status.
//!
//! A *reader* is anything that processes records and can fall behind, such as a view, a sink or a consumer group. Its
//! *distance* is its lag and status. Both come from a *sample*, the latest measurement of this member.
//!
//! A large graph is reduced to the readers in the worst state with some of their neighbors, and then the busiest
//! topics.

use std::collections::{HashMap, HashSet};

use daybook_auth::{Identity, Operation};
use daybook_distance::{Distance, FlowEnd, Reader, ReaderKind, ReaderStatus, Sample};
use daybook_listen::route::{Client, Json, Problem, Query, State, blocking};
use daybook_sampler::Sampler;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const NODES_DEFAULT: usize = 60;
const NODES_MAX: usize = 500;
const EDGES_MAX: usize = 5000;
/// Keeps room for other readers beside one that reads every topic.
const NEIGHBORS_MAX: usize = 8;
const TOPIC: &str = "topic";

/// The kind and the name of a node.
type Key<'a> = (&'static str, &'a str);

#[derive(Deserialize, IntoParams)]
pub(crate) struct GraphRequest {
    /// The maximum number of nodes. The default is 60.
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct FlowGraph {
    nodes: Vec<FlowNode>,
    edges: Vec<FlowEdge>,
    /// The number of nodes beyond the limit.
    omitted: usize,
}

#[derive(Serialize, ToSchema)]
struct FlowNode {
    id: String,
    /// `topic`, or the kind of a reader.
    kind: String,
    name: String,
    status: Option<ReaderStatus>,
    /// Records per second that are written to a topic, or that a reader reads.
    rate: Option<f64>,
}

#[derive(Serialize, ToSchema)]
struct FlowEdge {
    from: String,
    to: String,
    rate: Option<f64>,
    lag_records: Option<u64>,
    lag_seconds: Option<f64>,
    status: Option<ReaderStatus>,
}

pub(crate) async fn show(
    State(sampler): State<Sampler>,
    Client(user): Client,
    Query(request): Query<GraphRequest>,
) -> Result<Json<FlowGraph>, Problem> {
    let limit = request.limit.unwrap_or(NODES_DEFAULT);
    if !(1..=NODES_MAX).contains(&limit) {
        return Err(Problem::malformed(format!("limit={limit}: a number from 1 to {NODES_MAX} is expected")));
    }
    blocking(move || Json(graph(&sampler.current(), &user, limit))).await
}

fn graph(sample: &Sample, user: &Identity, limit: usize) -> FlowGraph {
    // `readers_for` returns the readers that the user may see, worst first. Other members of the cluster count as
    // readers too, but are no part of the flow of data.
    let visible = Vec::from_iter(
        sample.readers_for(user).filter(|reader| !matches!(reader.kind, ReaderKind::Follower | ReaderKind::Standby)),
    );
    let readers: HashMap<Key<'_>, &Reader> = visible.iter().map(|reader| (key_of(reader), &**reader)).collect();
    let mut topics = sample.busiest_topics();
    topics.retain(|topic| topic.allows(user, Operation::Describe));
    let rates: HashMap<Key<'_>, f64> = topics.iter().map(|topic| ((TOPIC, &*topic.name), topic.write_rate)).collect();

    let mut links = links(sample, visible.iter().map(|reader| &**reader));
    links.retain(|ends| ends.iter().all(|end| readers.contains_key(end) || rates.contains_key(end)));

    // Internal topics appear only if something reads them.
    let topics = topics.iter().filter(|topic| !topic.name.starts_with('_')).map(|topic| (TOPIC, &*topic.name));
    let mut keys = by_importance(visible.iter().map(|reader| key_of(reader)), topics, &links);
    let omitted = keys.len().saturating_sub(limit);
    keys.truncate(limit);
    keys.sort_unstable();
    links.retain(|ends| ends.iter().all(|end| keys.binary_search(end).is_ok()));
    links.truncate(EDGES_MAX);
    links.sort_unstable();

    let nodes = keys.iter().map(|key| {
        let distance = readers.get(key).map(|reader| reader.distance);
        let rate = distance.map_or(rates.get(key).copied(), |distance| distance.read_rate);
        let status = distance.map(|distance| distance.status);
        FlowNode { id: id(*key), kind: key.0.to_owned(), name: key.1.to_owned(), status, rate }
    });
    let edges = links.iter().map(|[from, to]| {
        let source = readers.get(from).filter(|reader| reader.kind == ReaderKind::Source);
        // A view has its position in a table as offsets in the topic of that table.
        let table = readers.get(from).filter(|reader| reader.kind == ReaderKind::Table);
        let input = table.and_then(|table| table.topics.first()).map_or(*from, |part| (TOPIC, part.topic.as_str()));
        let distance = readers.get(to).or(source).map(|reader| distance_from(reader, input));
        FlowEdge {
            from: id(*from),
            to: id(*to),
            rate: rates.get(to).copied().or(distance.and_then(|distance| distance.read_rate)),
            lag_records: distance.and_then(|distance| distance.lag_records),
            lag_seconds: distance.and_then(|distance| distance.lag_seconds),
            status: distance.map(|distance| distance.status),
        }
    });
    FlowGraph { nodes: nodes.collect(), edges: edges.collect(), omitted }
}

fn links<'a>(sample: &'a Sample, readers: impl Iterator<Item = &'a Reader>) -> Vec<[Key<'a>; 2]> {
    let key = |end: &'a FlowEnd| match end {
        FlowEnd::Topic(name) => (TOPIC, name.as_str()),
        FlowEnd::Reader(kind, name) => (kind.name(), name.as_str()),
    };
    let mut links = Vec::from_iter(sample.flows.iter().map(|flow| [key(&flow.from), key(&flow.to)]));

    // The topics of a view include those that it reads through tables and other views. Its direct inputs are among the flows.
    for reader in readers.filter(|reader| !matches!(reader.kind, ReaderKind::Table | ReaderKind::View)) {
        links.extend(reader.topics.iter().map(|part| [(TOPIC, part.topic.as_str()), key_of(reader)]));
    }
    links
}

/// Orders the nodes so that the end of the list can be cut off: each reader with some of its neighbors, and then the
/// remaining topics. Both inputs must begin with their most important item.
fn by_importance<'a>(
    readers: impl Iterator<Item = Key<'a>>,
    topics: impl Iterator<Item = Key<'a>>,
    links: &[[Key<'a>; 2]],
) -> Vec<Key<'a>> {
    let mut neighbors = HashMap::<Key<'a>, Vec<Key<'a>>>::new();
    for [from, to] in links {
        let (reader, other) = if to.0 == TOPIC { (from, to) } else { (to, from) };
        neighbors.entry(*reader).or_default().push(*other);
    }

    let with_neighbors = readers.flat_map(|reader| {
        std::iter::once(reader).chain(neighbors.remove(&reader).into_iter().flatten().take(NEIGHBORS_MAX))
    });
    let mut seen = HashSet::new();
    with_neighbors.chain(topics).filter(|key| seen.insert(*key)).collect()
}

/// The lag of `reader` in the topic `input`, or its overall lag if `input` is not one of its topics.
fn distance_from(reader: &Reader, input: Key<'_>) -> Distance {
    reader
        .topics
        .iter()
        .find(|part| (TOPIC, part.topic.as_str()) == input)
        .map_or(reader.distance, |part| part.distance)
}

fn key_of(reader: &Reader) -> Key<'_> {
    (reader.kind.name(), &reader.name)
}

fn id((kind, name): Key<'_>) -> String {
    format!("{kind}:{name}")
}
