//! A server over a shard in a directory of its own, and a client that speaks in the library's messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use daybook_auth::{Access, AccessOptions, Acl, PutUser, verifiers_of_password};
use daybook_groups::GroupService;
use daybook_handle::Services;
use daybook_kafka_api::{Coordinators, Options, Server};
use daybook_queues::share_group::{ShareDelivery, ShareService};
use daybook_record::{BatchBuilder, Compression};
use daybook_test_shard::TestShard;
use daybook_types::{PartitionId, TimestampMs};
use daybook_upkeep::TransactionTimeout;
use daybook_world::RealClock;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, MetadataRequest, ProduceRequest, ResponseHeader, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use uuid::Uuid;

use crate::requests;

/// An upper bound on waits in tests, not a performance requirement.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub port: u16,
    pub access: Access,
    pub log: TestShard,
    services: Services,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

/// Test options, with short waits and simple behaviour.
pub fn options() -> Options {
    Options { auto_create_topics: false, ..Options::default() }
}

impl Node {
    pub async fn start(options: Options) -> Self {
        Self::start_in(tempfile::tempdir().expect("a temporary directory"), options, AccessOptions::default()).await
    }

    pub async fn start_in(dir: TempDir, options: Options, access: AccessOptions) -> Self {
        let log = TestShard::start_in(dir).await;
        let mut services = Services::new(log.handle());
        services.add(TransactionTimeout {
            clock: Arc::new(RealClock),
            id_expiration_ms: options.transactional_id_expiration_ms,
        });
        let access = Access::new(log.handle(), access);
        let share_delivery = ShareDelivery::start(&mut services, options.share.clone(), access.clone());
        let coordinators = Coordinators {
            groups: services.add(GroupService::default()),
            share: services.add(ShareService(share_delivery.clone())),
            share_delivery,
        };
        let addr = ([127, 0, 0, 1], 0).into();
        let server =
            Server::bind(addr, options, log.shards(), coordinators, access.clone()).await.expect("a port is free");
        let port = server.local_addr().port();
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.run(async move {
            let _ = stopped.await;
        }));
        Self { port, access, log, services, stop, serving }
    }

    pub fn partition(&self, topic: &str, index: i32) -> PartitionId {
        self.log.handle().catalog().topic(topic).and_then(|topic| topic.partition(index)).expect("it was created")
    }

    pub async fn connect(&self) -> Client {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.expect("it accepts");
        Client { stream, next_correlation_id: AtomicI32::new(1) }
    }

    /// Creates the administrator `admin`, and `alice`, who has no rights. Their passwords are `NAME-password`.
    pub async fn create_users(&self) {
        for name in ["admin", "alice"] {
            let verifiers = verifiers_of_password(&format!("{name}-password"));
            let user = PutUser { administrator: Some(name == "admin"), verifiers, ..PutUser::new(name) };
            self.access.internal().put_user(user).await.expect("a valid user");
        }
    }

    /// Replaces all access rules.
    pub async fn set_acls(&self, acls: Vec<Acl>) {
        let old = self.access.state().acls().cloned().collect();
        self.access.internal().alter_acls(old, acls).await.expect("valid rules");
    }

    pub async fn sign_in(&self, user: &str) -> Client {
        let mut client = self.connect().await;
        assert_eq!(client.authenticate("PLAIN", format!("\0{user}\0{user}-password")).await.error_code, 0);
        client
    }

    /// Stops cleanly; the shard takes a final checkpoint.
    pub async fn stop(self) -> TempDir {
        drop(self.stop);
        timeout(TEST_TIMEOUT, self.serving).await.expect("it stops").expect("it doesn't panic");
        self.services.stop().await;
        self.log.stop().await
    }

    /// Stops and starts again: all that was in memory is in files then.
    pub async fn restart(self, options: Options) -> Self {
        Self::start_in(self.stop().await, options, AccessOptions::default()).await
    }
}

pub struct Client {
    pub stream: TcpStream,
    next_correlation_id: AtomicI32,
}

impl Client {
    /// Sends a request, its answer to be received later. Returns its number.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("the test's request has what its version has");
        let api = ApiKey::try_from(R::KEY).expect("the library knows its keys");
        let frame = requests::framed(api, version, correlation_id, &body);
        self.stream.write_all(&frame).await.expect("the server reads");
        correlation_id
    }

    /// The next answer. Panics if it isn't to the request of this number, or holds more than it should.
    pub async fn receive<R: Request>(&mut self, version: i16, correlation_id: i32) -> R::Response {
        let mut answer = self.receive_raw().await.expect("an answer, not the end of the connection");
        let header_version = <R::Response as HeaderVersion>::header_version(version);
        let header = ResponseHeader::decode(&mut answer, header_version).expect("a header");
        assert_eq!(header.correlation_id, correlation_id);
        let response = R::Response::decode(&mut answer, version).expect("an answer of this version");
        assert_eq!(answer.len(), 0, "bytes after the answer");
        response
    }

    /// The next answer without its length; none if the server closed the connection.
    pub async fn receive_raw(&mut self) -> Option<Bytes> {
        let mut length = [0; 4];
        match timeout(TEST_TIMEOUT, self.stream.read_exact(&mut length)).await.expect("an answer in time") {
            Ok(_) => {}
            Err(_) => return None,
        }
        let mut answer = vec![0; u32::from_be_bytes(length) as usize];
        timeout(TEST_TIMEOUT, self.stream.read_exact(&mut answer)).await.expect("in time").expect("the whole answer");
        Some(answer.into())
    }

    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let correlation_id = self.send(version, request).await;
        self.receive::<R>(version, correlation_id).await
    }

    /// Chooses a mechanism and sends its first message.
    pub async fn authenticate(&mut self, mechanism: &'static str, message: String) -> SaslAuthenticateResponse {
        assert_eq!(self.call(1, &SaslHandshakeRequest::default().with_mechanism(text(mechanism))).await.error_code, 0);
        self.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await
    }

    /// Whether the server closes the connection without another answer.
    pub async fn is_closed(&mut self) -> bool {
        self.receive_raw().await.is_none()
    }

    pub async fn create_topic(
        &mut self,
        name: &'static str,
        partitions: i32,
        configs: &[(&'static str, &'static str)],
    ) -> Uuid {
        let config = |(name, value): &(&'static str, &'static str)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.iter().map(config).collect());
        let answer = self.call(7, &CreateTopicsRequest::default().with_topics(vec![topic])).await;
        assert_eq!(answer.topics[0].error_code, 0, "{:?}", answer.topics[0].error_message);
        answer.topics[0].topic_id
    }

    /// Produces one batch with acks=all.
    pub async fn produce(&mut self, topic: &'static str, partition: i32, batch: Bytes) -> PartitionProduceResponse {
        let request = produce_request(topic, partition, batch);
        let mut answer = self.call(9, &request).await;
        answer.responses.remove(0).partition_responses.remove(0)
    }

    pub async fn topic_names(&mut self) -> Vec<String> {
        let answer = self.call(12, &MetadataRequest::default().with_topics(None)).await;
        answer.topics.into_iter().filter_map(|topic| topic.name).map(|name| name.0.to_string()).collect()
    }
}

pub fn produce_request(topic: &'static str, partition: i32, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(1000).with_topic_data(vec![topic])
}

/// A batch of these values, without keys, at the present time.
pub fn batch(values: &[&[u8]]) -> Bytes {
    batch_at(now(), values)
}

pub fn batch_at(time: TimestampMs, values: &[&[u8]]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    for value in values {
        builder.push(time, None, Some(value), &[]);
    }
    builder.build().expect("it has records")
}

pub fn now() -> TimestampMs {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    TimestampMs(since_epoch.as_millis() as i64)
}

/// The values of all records in a records field, which may hold several batches.
pub fn values(records: Option<Bytes>) -> Vec<(i64, Vec<u8>)> {
    let mut found = Vec::new();
    for batch in daybook_record::batches(records.unwrap_or_default()) {
        let (_, batch) = batch.expect("whole batches");
        daybook_record::verify(&batch).expect("undamaged batches");
        for record in daybook_record::records(&batch).expect("readable batches") {
            let record = record.expect("readable records");
            found.push((record.offset.0, record.value.map(|value| value.to_vec()).unwrap_or_default()));
        }
    }
    found
}

pub fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

pub fn topic_name(name: &'static str) -> TopicName {
    TopicName(text(name))
}
