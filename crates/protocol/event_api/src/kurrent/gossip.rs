//! Gossip: lists the members of the cluster. Clients use it for discovery and then connect to the returned address.
//!
//! A *member* is one node of the cluster. The *shard* is the replicated log that holds the events, and
//! `shard.follows()` means that it is replicated and this member is not its leader.

use std::task::{Context, Poll};

use std::time::{SystemTime, UNIX_EPOCH};

use daybook_command::Role;
use daybook_handle::ShardHandle;
use tonic::codegen::{Service as Tower, http};
use tonic::server::NamedService;
use tonic::service::Interceptor;
use tonic::{Request, Response, Status, async_trait};
use uuid::Uuid;

use super::ids::{self, IdForm};
use super::options::{Endpoint, Options};
use crate::proto::event_store::client::Empty;
use crate::proto::event_store::client::gossip::gossip_server::Gossip;
use crate::proto::event_store::client::gossip::member_info::VNodeState;
use crate::proto::event_store::client::gossip::{ClusterInfo, EndPoint, MemberInfo};

/// The port that clients use if an address has none.
const PORT_DEFAULT: u16 = 2113;

pub(super) struct Service {
    shard: ShardHandle,
    /// New with every start, as clients expect of a node.
    instance: Uuid,
    advertised: Option<Endpoint>,
}

impl Service {
    pub(super) fn new(shard: ShardHandle, options: &Options) -> Self {
        Self { shard, instance: Uuid::new_v4(), advertised: options.advertised.clone() }
    }
}

#[async_trait]
impl Gossip for Service {
    async fn read(&self, request: Request<Empty>) -> Result<Response<ClusterInfo>, Status> {
        // Clients keep asking the same member for as long as it answers. So one without a leader refuses, after a short
        // wait for an election, because the others may have one. A member that serves reads after losing the primary
        // region (`serves_without_leader`) still answers, and lists only itself.
        if !self.shard.finds_leader().await {
            return Err(no_leader());
        }
        let asked = || request.extensions().get::<Endpoint>().cloned();
        let endpoint = self
            .advertised
            .clone()
            .or_else(asked)
            .unwrap_or_else(|| Endpoint { host: "127.0.0.1".to_owned(), port: PORT_DEFAULT });
        let status = self.shard.status().borrow().clone();
        let infos = self.shard.member_infos();
        let state = |id, leads| match status.members.iter().find(|member| member.id == id) {
            _ if leads => VNodeState::Leader,
            Some(member) if member.role == Role::Learner => VNodeState::ReadOnlyReplica,
            _ => VNodeState::Follower,
        };
        // All members must report the same id for a member.
        let own = Uuid::from_u64_pair(0, status.member.to_u64());
        let instance = if self.shard.is_replicated() { own } else { self.instance };
        let mut members = vec![member(instance, state(status.member, !self.shard.follows()), true, endpoint)];
        for other in self.shard.members_with_health().iter().filter(|other| other.id != status.member) {
            let Some(listeners) = infos.get(other.id.node).and_then(|info| info.listeners.as_ref()) else { continue };
            // A member without a vote in another region is not offered to clients.
            let is_far = infos.roles().region(other.id.node) != infos.roles().region(status.member.node);
            if (is_far && other.role == Role::Learner) || self.shard.serves_without_leader() {
                continue;
            }

            let endpoint = Endpoint { host: listeners.http.host.clone(), port: listeners.http.port };
            let instance = Uuid::from_u64_pair(0, other.id.to_u64());
            members.push(member(instance, state(other.id, status.leader == Some(other.id)), other.in_sync, endpoint));
        }
        Ok(Response::new(ClusterInfo { members }))
    }
}

fn member(instance: Uuid, state: VNodeState, is_alive: bool, endpoint: Endpoint) -> MemberInfo {
    MemberInfo {
        instance_id: Some(ids::id_message(instance, IdForm::Structured)),
        time_stamp: ticks(SystemTime::now()),
        state: state.into(),
        is_alive,
        http_end_point: Some(EndPoint { address: endpoint.host, port: endpoint.port.into() }),
    }
}

/// Refuses a call with `requires-leader` on a member that has no leader. Unlike in KurrentDB, other followers serve it:
/// they forward writes and confirm reads with the leader, and some clients with one address cannot follow a redirection.
#[derive(Clone)]
pub(super) struct RequiresLeader(pub(super) ShardHandle);

impl Interceptor for RequiresLeader {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let value = request.metadata().get("requires-leader");
        let is_required = value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
        if is_required && self.0.follows() && self.0.leader().is_none() {
            return Err(no_leader());
        }
        Ok(request)
    }
}

/// Makes a client ask another member.
fn no_leader() -> Status {
    Status::unavailable("this member has no contact with a leader; try another member")
}

/// Records the address that a client requested, which is known to reach this node from that client.
#[derive(Clone)]
pub(super) struct WithAuthority<S>(pub(super) S);

impl<S: NamedService> NamedService for WithAuthority<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Tower<http::Request<B>> for WithAuthority<S>
where
    S: Tower<http::Request<B>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        if let Some(endpoint) = endpoint(request.uri(), request.headers()) {
            request.extensions_mut().insert(endpoint);
        }
        self.0.call(request)
    }
}

/// The host and port of a request: from the URI in HTTP/2, from a header in HTTP/1.1.
pub(super) fn endpoint(uri: &http::Uri, headers: &http::HeaderMap) -> Option<Endpoint> {
    let authority = match uri.authority() {
        Some(authority) => authority.clone(),
        None => headers.get(http::header::HOST)?.to_str().ok()?.parse().ok()?,
    };
    let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
    (!host.is_empty()).then(|| Endpoint { host, port: authority.port_u16().unwrap_or(PORT_DEFAULT) })
}

/// 100 ns since 1970.
fn ticks(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos() / 100).unwrap_or(i64::MAX)
}
