//! Checks the access rules for a request, with the operations and error codes of Apache Kafka's `KafkaApis`.
//!
//! A name is authorized before it is looked up, so a denial does not show whether it exists. Denials of named resources
//! are audited. Resources that are only left out of a list are not.
//!
//! `Caller` (`broker.rs`) is the client of one request, and its `identity` is the signed-in user. `identity.allows`
//! only evaluates the rules. `identity.deny` writes the audit record of a denial, and returns its error. A `Refusal` is
//! a Kafka error code with a message.

use std::fmt::Display;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_groups::assignment::TopicFilter;
use daybook_types::TopicId;

use crate::broker::Caller;
use crate::error_code::{self, ErrorCode};
use crate::refusal::Refusal;
use crate::topic_ref::TopicRef;

/// The authorized operations in a response whose request did not ask for them.
pub(crate) const OPERATIONS_NOT_ASKED: i32 = i32::MIN;

/// A name can be as long as a request, and can be denied once for each partition.
const DENIED_NAME_BYTES_MAX: usize = 256;

impl Caller {
    /// Checks that the client may use `resource` for `operation`. The message of the refusal contains the resource's
    /// name.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Refusal> {
        if self.identity.allows(operation, resource) {
            return Ok(());
        }
        let name = &resource.name[..resource.name.floor_char_boundary(DENIED_NAME_BYTES_MAX)];
        let denied = self.identity.deny(operation, Resource { name, ..resource });
        Err(Refusal::new(error_code::of_denial(resource.resource_type), denied.to_string()))
    }

    /// Like [`Self::authorize`], for responses without a message.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        self.authorize(operation, resource).map_err(|refusal| refusal.error)
    }

    pub fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.identity.allows(operation, Resource::CLUSTER)
    }

    /// Whether the resource may appear in a list.
    pub fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.identity.allows(Operation::Describe, resource)
    }

    /// Checks that the client may create `topic`, which needs CREATE on the cluster or on that name.
    pub fn authorize_creation(&self, topic: &str) -> Result<(), Refusal> {
        match self.allows_on_cluster(Operation::Create) {
            true => Ok(()),
            false => self.authorize(Operation::Create, Resource::topic(topic)),
        }
    }

    /// Checks DESCRIBE on the topics that a group uses. The message does not name them.
    pub fn authorize_group_topics<'a>(&self, topics: impl IntoIterator<Item = &'a str>) -> Result<(), Refusal> {
        let checked = topics.into_iter().try_for_each(|name| self.check(Operation::Describe, Resource::topic(name)));
        checked.map_err(|error| Refusal::new(error, "the group uses a topic on which this user does not have DESCRIBE"))
    }

    /// Checks READ on a topic of a share session.
    pub fn check_read_by_id(&self, catalog: &Catalog, topic: TopicId) -> Result<(), ErrorCode> {
        TopicRef::Id(topic.0).authorized(catalog, self, Operation::Read).map(drop)
    }

    /// A bit set of Kafka's `AclOperation` codes (KIP-430). It is empty without DESCRIBE.
    pub fn authorized_operations(&self, is_asked: bool, resource: Resource<'_>) -> i32 {
        match is_asked {
            false => OPERATIONS_NOT_ASKED,
            true if self.may_describe(resource) => self.identity.authorized_operations(resource),
            true => 0,
        }
    }

    /// Records an administrative change that was authorized, and its result.
    pub fn audit<T, E: Display>(&self, action: &str, resource: Resource<'_>, result: &Result<T, E>) {
        self.identity.audit_change(action, resource, result.as_ref().err().map(|error| error as &dyn Display));
    }
}

/// Limits a subscription by regular expression to the topics that a user may describe.
#[derive(Debug)]
pub(crate) struct DescribableTopics(pub daybook_auth::Identity);

impl TopicFilter for DescribableTopics {
    fn is_visible(&self, topic: &str) -> bool {
        self.0.allows(Operation::Describe, Resource::topic(topic))
    }
}
