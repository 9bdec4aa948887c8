//! A store over a shard in a directory of its own, and subscriptions over it.

use std::future::Future;
use std::time::Duration;

use daybook_event_store::{
    Append, Direction, EventStore, Expected, NewEvent, Options, Recorded, StreamAppend, StreamFrom, StreamName,
};
use daybook_queues::persistent_subscription::{
    Consumer, Definition, Delivery, FilterText, Info, Profile, Settings, Source, StartFrom, SubscriptionName,
    Subscriptions,
};
use daybook_test_shard::TestShard;
use tempfile::TempDir;
use tokio::time::timeout;

/// An upper bound on waits in tests, not a performance requirement.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub store: EventStore,
    pub subscriptions: Subscriptions,
    log: TestShard,
}

impl Node {
    pub async fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap()).await
    }

    async fn start_in(dir: TempDir) -> Self {
        let log = TestShard::start_in(dir).await;
        let store = EventStore::new(log.handle(), Options::default());
        let subscriptions = Subscriptions::start(store.clone());
        Self { store, subscriptions, log }
    }

    /// Restarts cleanly, or as after a crash, without a final checkpoint.
    pub async fn restart(self, in_order: bool) -> Self {
        if in_order {
            self.subscriptions.close().await;
        }
        drop((self.subscriptions, self.store));
        Self::start_in(self.log.stop().await).await
    }

    /// Appends events of these types; returns their positions' end.
    pub async fn append(&self, stream: &str, types: &[&str]) {
        let events = types.iter().map(|event_type| event(event_type, b"{}")).collect();
        self.append_events(stream, events).await;
    }

    pub async fn append_events(&self, stream: &str, events: Vec<NewEvent>) {
        let stream = StreamName::new(stream).unwrap();
        let part = StreamAppend { stream, expected: Expected::Any, events };
        self.store.append(Append { streams: vec![part], ..Append::default() }).await.unwrap();
    }

    pub async fn create(&self, source: Source, settings: Settings) -> SubscriptionName {
        let definition = Definition { source, group: "g".into(), settings };
        let name = definition.name();
        self.subscriptions.create(definition).await.unwrap();
        name
    }

    pub async fn join(&self, name: &SubscriptionName, slots: usize) -> Consumer {
        self.subscriptions.join(name, slots, Profile::default()).await.unwrap()
    }

    pub async fn info(&self, name: &SubscriptionName) -> Info {
        self.subscriptions.info(name).await.unwrap()
    }

    /// Waits until the statistics satisfy `wanted`.
    pub async fn until(&self, name: &SubscriptionName, wanted: impl Fn(&Info) -> bool) -> Info {
        patiently(async {
            loop {
                let info = self.info(name).await;
                if wanted(&info) {
                    return info;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
        .await
    }

    /// All that the stream has now.
    pub async fn read(&self, stream: &StreamName) -> Vec<Recorded> {
        match self.store.read_stream(stream, StreamFrom::Start, Direction::Forwards, 1000).await {
            Ok(page) => page.events,
            Err(_) => Vec::new(),
        }
    }
}

pub fn event(event_type: &str, data: &'static [u8]) -> NewEvent {
    NewEvent { event_type: event_type.to_owned(), data: data.into(), ..NewEvent::default() }
}

pub fn stream(name: &str) -> Source {
    Source::Stream(name.to_owned())
}

pub fn all(filter: FilterText) -> Source {
    Source::All(filter)
}

/// Settings that read from the start and checkpoint as early as possible.
pub fn eager() -> Settings {
    Settings { start_from: StartFrom::Start, min_checkpoint_count: 1, max_checkpoint_count: 1, ..Settings::default() }
}

pub async fn patiently<T>(what: impl Future<Output = T>) -> T {
    timeout(TEST_TIMEOUT, what).await.expect("it comes in time")
}

pub async fn take(consumer: &Consumer, count: usize) -> Vec<Delivery> {
    let mut taken = Vec::with_capacity(count);
    for _ in 0..count {
        taken.push(patiently(consumer.recv()).await.unwrap());
    }
    taken
}

pub fn types(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| delivery.item.event.as_ref().unwrap().event_type.as_str()).collect()
}

pub fn retries(deliveries: &[Delivery]) -> Vec<u32> {
    deliveries.iter().map(|delivery| delivery.retry).collect()
}

pub async fn ack(consumer: &Consumer, deliveries: &[Delivery]) {
    consumer.ack(deliveries.iter().map(|delivery| delivery.id).collect()).await.unwrap();
}
