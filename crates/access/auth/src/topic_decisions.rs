//! Caches, for one connection, whether the access rules allow it to read or write each topic.
//!
//! With thousands of rules, a search for each Produce or Fetch request is a measurable part of its cost. The cache
//! belongs to one immutable version of the rules, and is emptied when that is replaced. So it cannot miss a revocation.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use daybook_command::{Operation, Permission, ResourceType};
use daybook_state::access::{AccessState, AclQuery};

const TOPICS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 249;

#[derive(Debug, Default)]
pub(crate) struct TopicDecisions {
    /// While this reference exists, the state cannot be changed in place, and no other state can get its address.
    made_in: Weak<AccessState>,
    reads: BTreeMap<String, Option<Permission>>,
    writes: BTreeMap<String, Option<Permission>>,
}

impl TopicDecisions {
    /// Whether the rules allow or deny `query` on `name`, or `None` if none matches, as in
    /// [`daybook_state::access::AclIndex::decide`]. All queries must have the same principal and address, and in one
    /// state the same roles.
    pub fn decide(&mut self, state: &Arc<AccessState>, query: AclQuery<'_>, name: &str) -> Option<Permission> {
        if self.made_in.as_ptr() != Arc::as_ptr(state) {
            *self = Self { made_in: Arc::downgrade(state), ..Self::default() };
        }
        let known = match (query.resource_type, query.operation) {
            (ResourceType::Topic, Operation::Read) => &mut self.reads,
            (ResourceType::Topic, Operation::Write) => &mut self.writes,
            _ => return state.acl_index().decide(query, name),
        };
        if let Some(decision) = known.get(name) {
            return *decision;
        }
        let decision = state.acl_index().decide(query, name);
        if known.len() < TOPICS_MAX && name.len() <= NAME_BYTES_MAX {
            known.insert(name.to_owned(), decision);
        }
        decision
    }
}
