//! Chooses the member that runs a forwarded statement, and tries the others if it does not answer.
//!
//! A statement is forwarded if this member does not store one of its tables or views. The candidates are the members
//! that store all of them. A member that has recently failed is the last choice.
//!
//! A `Location` lists the members that should store a relation (`wanted`), those on which it can be read now
//! (`readable`), and those that are `least_behind`. A member *declines* a statement if it does not have all inputs at
//! that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use daybook_query::SqlError;
use daybook_sql_catalog::CatalogItem;
use daybook_text::sqlstate;
use daybook_types::{NodeId, NodeRole};
use daybook_view::Location;
use daybook_world::Backoff;
use tokio::time::{Instant, sleep};

use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::context::members::connection::{Call, MEMBER_LOST};
use crate::context::members::message::{DECLINED, Message, Reply};
use crate::context::members::{ConnectMember, KnownLocation, Member};
use crate::context::notices::Notices;

/// How long a member that has failed or declined is the last choice.
const AVOID_TIME: Duration = Duration::from_secs(5);
/// A statement can itself be why a SQL process has ended, so it is not sent to one member after another.
const LOST_MEMBERS_MAX: usize = 2;
/// Finding a relation reads the reports of all members, which is too slow to do for each statement.
const LOCATION_AGE_MAX: Duration = Duration::from_millis(100);
/// The pause after all members were tried.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The member with the lowest rank is chosen. Earlier fields take precedence.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_failed: bool,
    is_not_readable: bool,
    is_in_other_region: bool,
    is_behind: bool,
    /// Serving members neither vote nor lead. They exist to take the load of queries from the others.
    is_not_serving: bool,
    open_calls: usize,
    /// When the member was last chosen, so that equal members take turns.
    last_turn: usize,
}

/// A statement that needs a member.
pub(super) struct Dispatch {
    pub privileges: Privileges,
    pub inputs: Vec<Arc<CatalogItem>>,
    pub start: Message,
    pub window_bytes: usize,
    pub notices: Notices,
    /// How long it is tried again while no member answers.
    pub wait: Duration,
}

impl Dispatch {
    /// Starts the statement on a member that has all its inputs. Returns the call and its first reply.
    pub async fn run(self) -> Result<(Call, Reply, Message), SqlError> {
        let shared = &self.privileges.shared;
        let deadline = Instant::now() + self.wait;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut failures = BTreeMap::new();
        let mut losses = 0;

        loop {
            let Some((node, member)) = self.choose(&failures)? else {
                if Instant::now() >= deadline {
                    return Err(self.unanswered(&failures));
                }
                failures.clear();
                sleep(backoff.next_pause()).await;
                continue;
            };

            let mut cause = "it cannot be reached".to_owned();
            if let Some(connection) = member.connect(connector_for(shared, node), node).await {
                let mut call = connection.call(self.start.clone(), self.window_bytes, self.notices.clone());
                match call.receive().await {
                    Ok((reply, message)) => return Ok((call, reply, message)),
                    Err(error) if error.sqlstate == DECLINED => cause = error.message,
                    Err(error) if error.sqlstate == MEMBER_LOST && losses + 1 < LOST_MEMBERS_MAX => losses += 1,
                    Err(error) => return Err(error),
                }
            }
            *member.failed_at.lock() = Some(Instant::now());
            failures.insert(node, cause);
        }
    }

    /// The best member that is not among the `failures`. Fails if no member has all inputs.
    fn choose(&self, failures: &BTreeMap<NodeId, String>) -> Result<Option<(NodeId, Arc<Member>)>, SqlError> {
        let shared = &self.privileges.shared;
        let locations = Vec::from_iter(self.inputs.iter().map(|input| locate(shared, input)));
        let candidates = locations.iter().map(holders).reduce(|all, next| &all & &next).unwrap_or_default();
        if candidates.is_empty() {
            let message = format!("no member has all inputs of the query: {}", names(&self.privileges, &self.inputs));
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail(describe_locations(&self.privileges, &self.inputs))
                .with_hint("place them on the same members with ALTER … SET (members = '…')"));
        }

        let roles = shared.shard.member_roles();
        let own_region = roles.region(shared.shard.node());
        let mut known = shared.members.known.lock();
        known.retain(|node, _| roles.profile(*node).is_some());

        let untried = candidates.into_iter().filter(|node| !failures.contains_key(node));
        let best =
            untried.map(|node| (node, Arc::clone(known.entry(node).or_default()))).min_by_key(|(node, member)| Rank {
                has_failed: member.failed_at.lock().is_some_and(|at| at.elapsed() < AVOID_TIME),
                is_not_readable: !locations.iter().all(|location| location.readable.contains(node)),
                is_in_other_region: roles.region(*node) != own_region,
                is_behind: !locations.iter().all(|location| location.least_behind.contains(node)),
                is_not_serving: roles.role(*node) != NodeRole::Serving,
                open_calls: member.open_connection().and_then(|open| open.call_count()).unwrap_or(0),
                last_turn: member.last_turn.load(Ordering::Relaxed),
            });
        if let Some((_, member)) = &best {
            member.last_turn.store(shared.members.turns.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
        Ok(best)
    }

    fn unanswered(&self, failures: &BTreeMap<NodeId, String>) -> SqlError {
        let causes = Vec::from_iter(failures.iter().map(|(node, cause)| format!("node {node}: {cause}")));
        let message = format!("no member that has {} answers", names(&self.privileges, &self.inputs));
        SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message)
            .with_detail(causes.join("; "))
            .with_hint("check them with `daybook cluster status`, or SET daybook.wait_ms to wait longer")
    }
}

/// Returns what reaches `node`. That can be this member, because a relation can move here while a statement looks for it.
fn connector_for(shared: &EngineContext, node: NodeId) -> Option<&Arc<dyn ConnectMember>> {
    if node == shared.shard.node() { shared.members.own_connector.get() } else { shared.members.connector.get() }
}

/// Finds the members of a relation. It uses the latest definition, because the relation can have moved since the statement was planned.
fn locate(shared: &EngineContext, input: &Arc<CatalogItem>) -> Location {
    let definitions = shared.definitions();
    let latest = definitions.by_id(input.id).and_then(|latest| definitions.get(&latest.name));
    let input = latest.unwrap_or(input);

    let mut locations = shared.members.locations.lock();
    locations.retain(|_, known| known.found_at.elapsed() < LOCATION_AGE_MAX);
    if let Some(known) = locations.get(&input.id).filter(|known| known.altered == input.altered) {
        return known.location.clone();
    }
    drop(locations);

    let location = shared.views.locator().location(input);
    let known = KnownLocation { location: location.clone(), altered: input.altered, found_at: Instant::now() };
    shared.members.locations.lock().insert(input.id, known);
    location
}

/// The members that have a relation, or are about to have it.
fn holders(location: &Location) -> BTreeSet<NodeId> {
    location.wanted.iter().chain(&location.readable).copied().collect()
}

/// Lists the relations for a message. A user who reads one through a view need not be allowed to see it.
pub(super) fn names(privileges: &Privileges, inputs: &[Arc<CatalogItem>]) -> String {
    let name = |input: &Arc<CatalogItem>| {
        if privileges.sees(input) { format!("\"{}\"", input.name) } else { "an input of a view".to_owned() }
    };
    Vec::from_iter(inputs.iter().map(name)).join(", ")
}

/// Says which members have each of the relations.
pub(super) fn describe_locations(privileges: &Privileges, inputs: &[Arc<CatalogItem>]) -> String {
    let describe = |input: &Arc<CatalogItem>| {
        let nodes = Vec::from_iter(holders(&locate(&privileges.shared, input)).iter().map(NodeId::to_string));
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("{} is on {noun} {}", names(privileges, std::slice::from_ref(input)), nodes.join(", "))
    };
    Vec::from_iter(inputs.iter().map(describe)).join("; ")
}
