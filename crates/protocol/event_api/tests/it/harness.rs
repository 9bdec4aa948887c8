//! An event store over a shard in a directory of its own.

use std::time::Duration;

use daybook_event_store::EventStore;
use daybook_handle::{ServiceHandle, Services};
use daybook_queues::persistent_subscription::{SubscriptionService, Subscriptions};
use daybook_test_shard::TestShard;

/// An upper bound on waits in tests, not a performance requirement.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub store: EventStore,
    pub subscriptions: ServiceHandle<Subscriptions>,
    _services: Services,
    _log: TestShard,
}

impl Node {
    pub async fn start() -> Self {
        let log = TestShard::start().await;
        let store = EventStore::new(log.handle(), daybook_event_store::Options::default());
        let mut services = Services::new(log.handle());
        let subscriptions = services.add(SubscriptionService(store.clone()));
        Self { store, subscriptions, _services: services, _log: log }
    }
}
