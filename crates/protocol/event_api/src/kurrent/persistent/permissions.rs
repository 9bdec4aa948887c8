//! The access rules of persistent subscriptions. Such a subscription is a work queue: a named *group* of consumers
//! shares the events of a *source*, such as one stream or all events.
//!
//! A group reads as the node, because its consumers can be different users. So a call needs a permission on the group's name
//! and READ on its source, and every delivery is checked for its consumer.
//!
//! An `EventScope` says which events a right is checked for: all, a stream, one event, or a *category* (the streams
//! whose names have the same part before the first hyphen). A store without a caller is not restricted. A *link* is an
//! event that refers to another event.

use daybook_auth::{Denied, Identity, Operation, Resource};
use daybook_event_store::{EventScope, EventStore, StreamName};
use daybook_queues::persistent_subscription::{FilterText, Item, Source, SubscriptionName};
use tonic::Status;

use super::super::error_code::denied;

/// What the client of one call may do.
pub(crate) struct Permissions(pub EventStore);

impl Permissions {
    pub fn caller(&self) -> Option<&Identity> {
        self.0.caller()
    }

    pub fn authorize(&self, operation: Operation, name: &SubscriptionName) -> Result<(), Status> {
        self.check(operation, name).map_err(|error| denied(&error))
    }

    pub fn check(&self, operation: Operation, name: &SubscriptionName) -> Result<(), Denied> {
        let Some(caller) = self.caller() else { return Ok(()) };
        caller
            .authorize(operation, Resource::group(name.group()))
            .and_then(|()| on_source(operation, name, |operation, scope| self.0.authorize(operation, scope)))
    }

    pub fn allows(&self, operation: Operation, name: &SubscriptionName) -> bool {
        self.caller().is_none_or(|caller| caller.allows(operation, Resource::group(name.group())))
            && on_source(operation, name, |operation, scope| self.0.allows(operation, scope))
    }

    /// Resolves when the client may no longer consume.
    pub async fn revoked(&self, name: &SubscriptionName) -> Status {
        let Some(caller) = self.caller() else { return std::future::pending().await };
        loop {
            caller.lost(|_| self.allows(Operation::Read, name)).await;
            if let Err(status) = self.authorize(Operation::Read, name) {
                return status;
            }
        }
    }

    /// The item as this consumer may see it. An event that it may not read fails the call, because skipping the event would
    /// lose it for the whole group. A link to such an event stays unresolved, because any writer can add one.
    pub fn readable(&self, mut item: Item, name: &SubscriptionName) -> Result<Item, Status> {
        // The group's own stream of *parked* (set aside) events also consists of links. For such a link, the event
        // itself is checked.
        let written_link = item.link.as_ref().filter(|link| link.stream != name.parked_stream().ok());
        if written_link.is_some() {
            item.event.take_if(|event| !self.0.allows(Operation::Read, EventScope::Event(event)));
        }
        if let Some(original) = written_link.or(item.event.as_ref()) {
            self.0.authorize(Operation::Read, EventScope::Event(original)).map_err(|error| denied(&error))?;
        }
        Ok(item)
    }
}

/// Calls `decide` with what `operation` on a group needs on its source.
fn on_source<T>(
    operation: Operation,
    name: &SubscriptionName,
    decide: impl FnOnce(Operation, EventScope<'_>) -> T,
) -> T {
    let operation = if operation == Operation::Describe { operation } else { Operation::Read };
    match Source::named(name.source(), FilterText::default()) {
        Source::Stream(stream) => {
            decide(operation, StreamName::new(&stream).as_ref().map_or(EventScope::All, EventScope::Stream))
        }
        Source::Category(category) => decide(operation, EventScope::Category(&category)),
        Source::EventType(_) | Source::All(_) => decide(operation, EventScope::All),
    }
}
