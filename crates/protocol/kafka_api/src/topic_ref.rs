//! Finds the topic that a Kafka request names. Older versions of the APIs use the name, and newer ones the id.
//!
//! [`TopicRef`] is either of these, so a handler needs only one code path. It also checks the client's right to the
//! topic.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_catalog::{Catalog, Topic};
use daybook_types::TopicId;
use uuid::Uuid;

use crate::broker::Caller;
use crate::error_code::ErrorCode;
use crate::wire::StrBytes;
use crate::wire::messages::TopicName;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicRef {
    Name(StrBytes),
    Id(Uuid),
}

/// A partition as a request names it; it need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PartitionRef {
    pub topic: TopicRef,
    pub partition: i32,
}

impl TopicRef {
    /// The field that the version of a request has.
    pub fn of(by_id: bool, name: &TopicName, id: Uuid) -> Self {
        if by_id { Self::Id(id) } else { Self::Name(name.0.clone()) }
    }

    /// The fields of a response. The one that the request did not have is empty.
    pub fn into_fields(self) -> (TopicName, Uuid) {
        match self {
            Self::Name(name) => (TopicName(name), Uuid::nil()),
            Self::Id(id) => (TopicName::default(), id),
        }
    }

    /// The topic, if the caller may use it for `operation`. A denied name gives the same error whether it exists or not.
    pub fn authorized<'a>(
        &self,
        catalog: &'a Catalog,
        caller: &Caller,
        operation: Operation,
    ) -> Result<&'a Arc<Topic>, ErrorCode> {
        let found = self.find(catalog);
        let name = match self {
            Self::Name(name) => name.as_str(),
            Self::Id(_) => found?.name.as_str(),
        };
        caller.check(operation, Resource::topic(name)).and(found)
    }

    /// The topic, without a check of the access rules.
    pub fn find<'a>(&self, catalog: &'a Catalog) -> Result<&'a Arc<Topic>, ErrorCode> {
        match self {
            Self::Name(name) => catalog.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition),
            Self::Id(id) => catalog.topic_by_id(TopicId(*id)).ok_or(ErrorCode::UnknownTopicId),
        }
    }
}
