//! [`Sql`]: the SQL engine of a node, and the entry point of this crate. The node creates one, and connects it to its
//! other services. The protocols then open a session from it for each client.

use std::io;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use datafusion::common::runtime::set_join_set_tracer;
use daybook_auth::{Access, Identity};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_distance::Distances;
use daybook_types::NodeId;
use tokio::net::UnixStream;

use crate::context::engine_context::{EngineContext, SqlParts};
use crate::context::erase_control::EraseControl;
use crate::context::members::ConnectMember;
use crate::context::running_statement::InheritAccount;
use crate::execute::session_state::SessionState;
use crate::plan::shared_plans::{SharedPlanCounts, SharedPlans};
use crate::session::Session;

/// The SQL engine. Cheap to clone.
#[derive(Clone)]
pub struct Sql {
    pub(crate) shared: Arc<EngineContext>,
    shared_plans: Arc<SharedPlans>,
}

/// Lets an engine forward a query to itself, in the same way as to another member.
struct OwnConnector(Weak<EngineContext>);

impl Sql {
    pub fn new(parts: SqlParts) -> Self {
        // It fails only if another engine of this process has set it.
        let _ = set_join_set_tracer(&InheritAccount);

        let shared = EngineContext::new(parts);
        // The engine of materialized views asks this whether the owner of a view still has the rights for its inputs.
        let owner_rights = Arc::downgrade(&shared.owner_rights);
        shared.views.set_owner_check(owner_rights);
        shared.members.own_connector.get_or_init(|| Arc::new(OwnConnector(Arc::downgrade(&shared))));
        Self { shared, shared_plans: Arc::default() }
    }

    /// Sets where the catalog gets the *distances* of readers, such as consumer groups and sinks: their lag, and the
    /// time until retention overtakes them. Until then, the system tables that show these are empty.
    pub fn set_distances(&self, distances: Arc<dyn Distances>) {
        self.shared.distances.get_or_init(|| distances);
    }

    /// Sets what carries out `ERASE`. Until then, that statement fails.
    pub fn set_erasures(&self, erasures: Arc<dyn EraseControl>) {
        self.shared.erasures.get_or_init(|| erasures);
    }

    /// Sets how queries are forwarded to other members. Until then, a query fails if it needs a relation that only
    /// other members have.
    pub fn set_members(&self, connector: Arc<dyn ConnectMember>) {
        self.shared.members.connector.get_or_init(|| connector);
    }

    pub fn access(&self) -> &Access {
        &self.shared.access
    }

    /// A session with the permissions of `identity`. `user` is only the value of `current_user`.
    pub fn session(&self, identity: Identity, user: &str, database: &str, application: &str) -> Session {
        let mut state = SessionState::new(Arc::clone(&self.shared), identity, user, database, application);
        state.shared_plans = Arc::clone(&self.shared_plans);
        Session::new(state)
    }

    pub fn shared_plan_counts(&self) -> SharedPlanCounts {
        self.shared_plans.counts()
    }

    /// Whether the source of `sink` captures tables that the sink cannot send, because they have no SQL table.
    pub fn omits_tables(&self, sink: &SinkDefinition) -> bool {
        self.shared.omitted_tables(sink).is_some()
    }
}

impl std::fmt::Debug for Sql {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sql").field("options", &self.shared.options).finish_non_exhaustive()
    }
}

#[async_trait]
impl ConnectMember for OwnConnector {
    async fn connect(&self, _node: NodeId) -> io::Result<UnixStream> {
        let shared = self.0.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let (near, far) = UnixStream::pair()?;
        tokio::spawn(Sql { shared, shared_plans: Arc::default() }.answer_forwarded(far));
        Ok(near)
    }
}
