//! Serves one consumer of a persistent subscription over KurrentDB's gRPC call `Read`. The call stays open: the server
//! sends events, and the client *settles* each by acknowledging it (*ack*), or with a *nack*, whose action is to retry
//! it, park it (set it aside), skip it, or stop.
//!
//! Clients settle events by id. Ids may repeat in `$all`; then the oldest that the consumer holds is meant.
//!
//! A persistent subscription is a work queue, whose consumers form a *group*. A consumer's *slots* are the number of
//! unsettled events that it may hold. An `Item` is an event, a *link* (an event that refers to another one), or both.
//! An event is *hidden* if its stream was deleted or truncated.

use std::collections::{HashMap, VecDeque};

use daybook_auth::{Identity, Operation};
use daybook_event_store::StreamName;
use daybook_queues::persistent_subscription::{
    ALL, Consumer, Ended, Item, ItemId, Nack, Profile, SubscriptionName, Subscriptions,
};
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status, Streaming};
use uuid::Uuid;

use super::super::category_and_type_streams::Virtual;
use super::super::commit_position;
use super::super::error_code;
use super::super::event::{ClientEvent, ResolvedEvent};
use super::super::ids::{self, IdForm};
use super::super::options::Options;
use super::super::response_stream::{Answers, ClientDisconnected, End, answer};
use super::messages::read_req::{
    self, Content as ParsedRead, nack::Action, options::StreamOption, options::uuid_option,
};
use super::messages::read_resp::read_event::{Count, Position, RecordedEvent};
use super::messages::read_resp::{Content, ReadEvent, SubscriptionConfirmation};
use super::messages::{ReadReq, ReadResp};
use super::permissions::Permissions;
use super::{name, refusal};
use crate::proto::event_store::client;

/// The metadata key for a client's connection name.
const CONNECTION_NAME: &str = "connection-name";

/// Joins the group before responding, so that a refusal becomes the status of the call.
pub(super) async fn read(
    subscriptions: &Subscriptions,
    options: &Options,
    permissions: Permissions,
    request: Request<Streaming<ReadReq>>,
) -> Result<BoxStream<'static, Result<ReadResp, Status>>, Status> {
    let profile = profile(request.metadata(), permissions.caller());
    let mut requests = request.into_inner();
    let Some(first) = requests.message().await? else { return Ok(futures::stream::empty().boxed()) };
    let Some(ParsedRead::Options(asked)) = first.content else {
        return Err(error_code::invalid("the first message of a consumer must contain its options"));
    };
    let stream = match asked.stream_option.ok_or_else(name::no_stream)? {
        StreamOption::StreamIdentifier(identifier) => name::text(&identifier)?,
        StreamOption::All(_) => ALL.to_owned(),
    };
    let name = SubscriptionName::new(&stream, &asked.group_name);
    permissions.authorize(Operation::Read, &name)?;
    let slots = usize::try_from(asked.buffer_size).unwrap_or_default();
    let consumer = subscriptions.join(&name, slots, profile).await.map_err(|error| refusal::of_join(&error))?;
    let session = Session {
        show: Show {
            stream: StreamName::new(&stream).ok().and_then(|name| Virtual::of(&name)),
            follow_links: consumer.definition().settings.resolve_links,
            id_form: match asked.uuid_option.and_then(|option| option.content) {
                Some(uuid_option::Content::String(_)) => IdForm::Text,
                Some(uuid_option::Content::Structured(_)) | None => IdForm::Structured,
            },
        },
        held: HeldEventIds::new(slots),
        consumer,
        permissions,
        name,
    };
    Ok(answer(options.shutdown.clone(), move |answers| session.run(requests, answers)))
}

fn profile(metadata: &MetadataMap, caller: Option<&Identity>) -> Profile {
    let text = |key| metadata.get(key).and_then(|value| value.to_str().ok()).map(str::to_owned);
    Profile {
        connection_name: text(CONNECTION_NAME).unwrap_or_else(|| "<unknown>".to_owned()),
        user: caller.filter(|caller| !caller.is_anonymous()).map_or("anonymous", Identity::name).to_owned(),
        from: caller.map(|caller| caller.origin().address.to_string()).unwrap_or_default(),
    }
}

struct Session {
    name: SubscriptionName,
    consumer: Consumer,
    permissions: Permissions,
    held: HeldEventIds,
    show: Show,
}

impl Session {
    async fn run(self, requests: Streaming<ReadReq>, answers: Answers<ReadResp>) -> Result<(), End> {
        let confirmation = SubscriptionConfirmation { subscription_id: self.name.to_string() };
        answers.send(ReadResp { content: Some(Content::SubscriptionConfirmation(confirmation)) }).await?;
        // The two directions run independently, so that neither blocks the other.
        tokio::select! {
            end = self.deliver(&answers) => end,
            end = self.listen(requests) => end,
            status = self.permissions.revoked(&self.name) => Err(status.into()),
        }
    }

    async fn deliver(&self, answers: &Answers<ReadResp>) -> Result<(), End> {
        loop {
            let delivery = self.consumer.recv().await.map_err(|ended| self.end(ended))?;
            if self.is_hidden(&delivery.item).await? {
                self.consumer.ack(vec![delivery.id]).await.map_err(|ended| self.end(ended))?;
                continue;
            }

            let item = self.permissions.readable(Item::clone(&delivery.item), &self.name)?;
            let (id, message) = self.show.message(item, delivery.retry);
            self.held.add(id, delivery.id, |item| self.consumer.holds(item));
            answers.send(message).await?;
        }
    }

    /// An event of a category or type can wait in the buffer of the group for a long time, and be deleted meanwhile.
    async fn is_hidden(&self, item: &Item) -> Result<bool, Status> {
        let Some(event) = item.event.as_ref().filter(|_| self.show.stream.is_some()) else { return Ok(false) };
        self.permissions.0.is_hidden(event).await.map_err(|error| error_code::of_read(&error))
    }

    /// A client that closes its request stream can no longer acknowledge, so it leaves and its events go to other
    /// consumers.
    async fn listen(&self, mut requests: Streaming<ReadReq>) -> Result<(), End> {
        // An error from `message` means that the connection is closed or the call was cancelled. No status can be sent
        // then.
        while let Some(request) = requests.message().await.map_err(|_| ClientDisconnected)? {
            match request.content {
                Some(ParsedRead::Ack(ack)) => {
                    let items = self.held.take(&ack.ids)?;
                    self.consumer.ack(items).await.map_err(|ended| self.end(ended))?;
                }
                Some(ParsedRead::Nack(nack)) => {
                    let action = action(&nack)?;
                    let items = self.held.take(&nack.ids)?;
                    self.consumer.nack(items, action, &nack.reason).await.map_err(|ended| self.end(ended))?;
                }
                Some(ParsedRead::Options(_)) => {
                    return Err(error_code::invalid("a consumer may send its options only once").into());
                }
                None => {}
            }
        }
        Ok(())
    }

    fn end(&self, ended: Ended) -> Status {
        refusal::of_end(ended, &self.name)
    }
}

fn action(nack: &read_req::Nack) -> Result<Nack, Status> {
    match Action::try_from(nack.action) {
        Ok(Action::Unknown | Action::Retry) => Ok(Nack::Retry),
        Ok(Action::Park) => Ok(Nack::Park),
        Ok(Action::Skip) => Ok(Nack::Skip),
        Ok(Action::Stop) => Ok(Nack::Stop),
        Err(_) => Err(error_code::invalid(format!("{} is not a valid nack action", nack.action))),
    }
}

/// Maps event ids to the items that the consumer holds.
pub(super) struct HeldEventIds {
    slots: usize,
    items: Mutex<HashMap<Uuid, VecDeque<ItemId>>>,
}

impl HeldEventIds {
    pub(super) fn new(slots: usize) -> Self {
        Self { slots, items: Mutex::default() }
    }

    /// Adds an item, and occasionally removes items that have timed out.
    pub(super) fn add(&self, id: Uuid, item: ItemId, holds: impl Fn(ItemId) -> bool) {
        let mut items = self.items.lock();
        if items.len() > self.slots.saturating_mul(2) {
            items.retain(|_, items| {
                items.retain(|item| holds(*item));
                !items.is_empty()
            });
        }
        let same = items.entry(id).or_default();
        // The item may be redelivered to the same consumer.
        same.retain(|other| *other != item && holds(*other));
        same.push_back(item);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.items.lock().len()
    }

    /// Unknown and expired ids are skipped.
    pub(super) fn take(&self, ids: &[client::Uuid]) -> Result<Vec<ItemId>, Status> {
        let mut items = self.items.lock();
        let mut taken = Vec::with_capacity(ids.len());
        for id in ids {
            let id = ids::id_of(Some(id))?;
            if let Some(same) = items.get_mut(&id) {
                taken.extend(same.pop_front());
                if same.is_empty() {
                    items.remove(&id);
                }
            }
        }
        Ok(taken)
    }
}

/// How events are presented to this client.
struct Show {
    /// The name of the virtual stream, if the group consumes one. These are `$ce-<category>` and `$et-<type>`, which
    /// are not stored. Their events are sent with links that are built during the read.
    stream: Option<Virtual>,
    follow_links: bool,
    id_form: IdForm,
}

impl Show {
    /// The message, and the id by which the client will settle it.
    fn message(&self, Item { event, link }: Item, retry: u32) -> (Uuid, ReadResp) {
        let resolved = match (&self.stream, event, link) {
            (Some(stream), Some(event), None) => stream.show(event, self.follow_links),
            (_, event, link) => {
                let position = link.as_ref().or(event.as_ref()).map_or(0, |original| original.position.0);
                ResolvedEvent { event: event.map(ClientEvent::of), link: link.map(ClientEvent::of), position }
            }
        };
        let id = resolved.link.as_ref().or(resolved.event.as_ref()).map_or(Uuid::nil(), |original| original.id);
        let event = ReadEvent {
            event: resolved.event.map(|event| self.recorded(event)),
            link: resolved.link.map(|link| self.recorded(link)),
            position: Some(Position::CommitPosition(commit_position::of(resolved.position))),
            count: Some(Count::RetryCount(i32::try_from(retry).unwrap_or(i32::MAX))),
        };
        (id, ReadResp { content: Some(Content::Event(event)) })
    }

    fn recorded(&self, shown: ClientEvent) -> RecordedEvent {
        RecordedEvent {
            id: Some(ids::id_message(shown.id, self.id_form)),
            stream_identifier: Some(ids::stream_identifier(&shown.stream)),
            stream_revision: shown.revision,
            prepare_position: commit_position::of(shown.position),
            commit_position: commit_position::of(shown.position),
            metadata: shown.metadata,
            custom_metadata: shown.custom_metadata,
            data: shown.data,
        }
    }
}
