//! The shipping department of the shop in `daybook demo`. It consumes the events of orders through a persistent
//! subscription, as a KurrentDB client would.
//!
//! It *parks* (sets aside) a paid order that has no city, and accepts it when a user replays it. So the console has
//! parked events to show.

use std::net::SocketAddr;

use daybook_client::session::Session;
use daybook_event_api::proto::event_store::client::persistent_subscriptions as messages;
use daybook_event_api::proto::event_store::client::{Empty, StreamIdentifier};
use futures::SinkExt;
use messages::persistent_subscriptions_client::PersistentSubscriptionsClient;
use messages::read_req::{self, Ack, Content, Nack, nack};
use messages::{CreateReq, ReadReq, create_req, read_resp};
use serde_json::Value;
use tonic::Request;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

const GROUP: &str = "shipping";
const IN_FLIGHT_MAX: u8 = 10;

pub struct Shipping {
    client: PersistentSubscriptionsClient<Channel>,
    headers: MetadataMap,
}

impl Shipping {
    pub async fn create(session: &Session, http: SocketAddr) -> anyhow::Result<Self> {
        use create_req::settings::{CheckpointAfter, MessageTimeout};
        use create_req::{Options, Settings, StreamOptions, options::StreamOption, stream_options::RevisionOption};

        let mut headers = MetadataMap::new();
        if let Some(value) = session.credentials.authorization()? {
            headers.insert("authorization", value.parse()?);
        }
        let channel = Endpoint::from_shared(format!("http://{http}"))?.connect().await?;
        let shipping = Self { client: PersistentSubscriptionsClient::new(channel), headers };

        let settings = Settings {
            resolve_links: true,
            max_retry_count: 10,
            min_checkpoint_count: 1,
            max_checkpoint_count: 10,
            live_buffer_size: 500,
            read_batch_size: 20,
            history_buffer_size: 500,
            message_timeout: Some(MessageTimeout::MessageTimeoutMs(30_000)),
            checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(1_000)),
            ..Settings::default()
        };
        let stream =
            StreamOptions { stream_identifier: Some(stream()), revision_option: Some(RevisionOption::Start(Empty {})) };
        let stream_option = Some(StreamOption::Stream(stream));
        let options =
            Options { stream_option, group_name: GROUP.into(), settings: Some(settings), ..Options::default() };

        shipping.client.clone().create(shipping.request(CreateReq { options: Some(options) })).await?;
        Ok(shipping)
    }

    /// Returns when the server ends the call.
    pub async fn consume(&self) -> anyhow::Result<()> {
        let options = read_req::Options {
            stream_option: Some(read_req::options::StreamOption::StreamIdentifier(stream())),
            group_name: GROUP.into(),
            buffer_size: IN_FLIGHT_MAX.into(),
            uuid_option: None,
        };
        let (mut requests, sent) = futures::channel::mpsc::channel(IN_FLIGHT_MAX.into());
        requests.send(ReadReq { content: Some(Content::Options(options)) }).await?;
        let mut answers = self.client.clone().read(self.request(sent)).await?.into_inner();

        let mut last_parked = None;
        while let Some(answer) = answers.message().await? {
            let Some(read_resp::Content::Event(read_resp::ReadEvent { event, link, .. })) = answer.content else {
                continue;
            };
            let ids = Vec::from_iter(link.as_ref().or(event.as_ref()).and_then(|event| event.id.clone()));
            let order: Value = event.and_then(|event| serde_json::from_slice(&event.data).ok()).unwrap_or_default();

            let content = if order["status"] == "paid" && order["city"].is_null() && order["id"].as_u64() > last_parked
            {
                last_parked = order["id"].as_u64();
                let reason = "the address has no city".to_owned();
                Content::Nack(Nack { ids, action: nack::Action::Park.into(), reason, ..Nack::default() })
            } else {
                Content::Ack(Ack { ids, ..Ack::default() })
            };
            requests.send(ReadReq { content: Some(content) }).await?;
        }
        Ok(())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.headers.clone(), tonic::Extensions::default(), message)
    }
}

fn stream() -> StreamIdentifier {
    StreamIdentifier { stream_name: "$ce-order".into() }
}
