//! The HTTP routes with which operators inspect persistent subscriptions, set their pauses, and list and replay their parked events.
//!
//! A persistent subscription is a work queue for KurrentDB's clients, which create and consume it over gRPC. An event
//! is *parked* when its consumers cannot process it, and a *replay* delivers it again. The rights are the same as over
//! gRPC.
//!
//! A subscription is named by its *source*, which is the stream that it reads, and its *group*. Subscriptions run only
//! on the leader: `on_leader` makes a follower forward the request there. `detached` completes a change and its audit
//! record even if the client disconnects.

use std::collections::BTreeSet;
use std::fmt::Display;

use daybook_auth::{Operation, Resource};
use daybook_event_store::{AppendError, EventScope, EventStore};
use daybook_handle::ServiceHandle;
use daybook_listen::route::Permission::ByHandler;
use daybook_listen::route::{
    Client, Done, Json, Page, Paging, Path, Problem, Query, Route, Routes, State, blocking, detached,
};
use daybook_queues::delivery::{BACKOFF_MAX_MS_DEFAULT, Backoff};
use daybook_queues::persistent_subscription::{Info, ManageError, ParkedEvent, SubscriptionName, Subscriptions};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use super::event_schema::Event;
use super::limits::{PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX};
use super::write_json;
use crate::kurrent::persistent::permissions::Permissions;

#[derive(Clone)]
struct SubscriptionRoutesContext {
    store: EventStore,
    subscriptions: ServiceHandle<Subscriptions>,
}

#[derive(Serialize, ToSchema)]
struct PersistentSubscription {
    stream: String,
    group: String,
    /// All existing events have been read.
    live: bool,
    replaying: bool,
    /// The version or position up to which all events are settled.
    checkpoint: Option<u64>,
    last_known: Option<u64>,
    in_flight: usize,
    retrying: usize,
    parked: u64,
    consumers: Vec<SubscriptionConsumer>,
    may_replay: bool,
    backoff: RetryBackoff,
}

/// The pause between two deliveries of an event. It doubles with each delivery.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RetryBackoff {
    /// The pause after the first delivery. With 0, there are no pauses.
    first_ms: u64,
    /// The pause does not grow beyond this. The default is five minutes.
    max_ms: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct SubscriptionConsumer {
    name: String,
    user: String,
    address: String,
    in_flight: usize,
    available_slots: usize,
}

#[derive(Deserialize, IntoParams)]
struct ParkedRange {
    /// The `next` of the previous page.
    from: Option<u64>,
    /// The maximum number of messages. At most 1000 are returned.
    limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
struct ParkedMessages {
    items: Vec<ParkedMessage>,
    total: u64,
    next: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct ParkedMessage {
    /// A replay of chosen messages can give the others new numbers.
    number: u64,
    reason: Option<String>,
    parked_ms: i64,
    /// Null if the event was deleted, or if the client may not read it.
    #[schema(value_type = Option<Event>)]
    event: Option<Box<RawValue>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Replay {
    /// All parked messages by default.
    numbers: Option<BTreeSet<u64>>,
}

type Name = Path<(String, String)>;

pub fn routes(store: EventStore, subscriptions: ServiceHandle<Subscriptions>) -> Routes {
    let describe = ByHandler("DESCRIBE on the group and on its source");
    let read = ByHandler("READ on the group and on its source");
    let alter = ByHandler("ALTER_CONFIGS on the group, and READ on its source");

    Routes::group("Persistent subscriptions", SubscriptionRoutesContext { store, subscriptions })
        .add(Route::get("/subscriptions", "List subscriptions", describe).on_leader(), list)
        .add(Route::get("/subscriptions/{stream}/{group}", "Get a subscription", describe).on_leader(), show)
        .add(Route::get("/subscriptions/{stream}/{group}/parked", "List parked messages", read).on_leader(), parked)
        .add(Route::post("/subscriptions/{stream}/{group}/replay", "Replay parked messages", alter).on_leader(), replay)
        .add(
            Route::put("/subscriptions/{stream}/{group}/backoff", "Set the pause between attempts", alter).on_leader(),
            set_backoff,
        )
        .finish()
}

async fn list(
    State(shared): State<SubscriptionRoutesContext>,
    client: Client,
    paging: Paging,
) -> Result<Json<Page<PersistentSubscription>>, Problem> {
    let subscriptions = shared.subscriptions.get()?;
    let permissions = shared.permissions(&client);
    let names = subscriptions.names().into_iter();
    let Page { items: names, total } = blocking(move || {
        let visible =
            names.filter(|name| paging.matches(&name.to_string()) && permissions.allows(Operation::Describe, name));
        paging.page(visible, |name| name)
    })
    .await?;

    let mut items = Vec::new();
    for name in names {
        match subscriptions.info(&name).await {
            Ok(info) => items.push(described(info, &shared.permissions(&client))),
            // It was deleted meanwhile.
            Err(ManageError::Unknown(_) | ManageError::Closed) => {}
            Err(error) => return Err(problem(error)),
        }
    }
    Ok(Json(Page { items, total }))
}

async fn show(
    State(shared): State<SubscriptionRoutesContext>,
    client: Client,
    name: Name,
) -> Result<Json<PersistentSubscription>, Problem> {
    let (subscriptions, name) = shared.authorize(&client, Operation::Describe, name)?;
    Ok(Json(described(subscriptions.info(&name).await.map_err(problem)?, &shared.permissions(&client))))
}

async fn parked(
    State(shared): State<SubscriptionRoutesContext>,
    client: Client,
    name: Name,
    Query(range): Query<ParkedRange>,
) -> Result<Json<ParkedMessages>, Problem> {
    let (subscriptions, name) = shared.authorize(&client, Operation::Read, name)?;
    let limit = range.limit.unwrap_or(PAGE_EVENTS_DEFAULT).clamp(1, PAGE_EVENTS_MAX);
    let page = subscriptions.parked(&name, range.from.unwrap_or(0), limit).await.map_err(problem)?;

    let store = shared.store.for_caller(client.0);
    let message = move |ParkedEvent { number, reason, parked_at, event }| {
        let is_denied = event.as_ref().is_some_and(|event| !store.allows(Operation::Read, EventScope::Event(event)));
        let event = event.filter(|_| !is_denied).and_then(|event| {
            let mut json = Vec::new();
            write_json::event(&mut json, &event);
            serde_json::from_slice(&json).ok()
        });
        // A consumer's reason can quote the event.
        ParkedMessage { number, reason: reason.filter(|_| !is_denied), parked_ms: parked_at.0, event }
    };
    let items = blocking(move || page.events.into_iter().map(message).collect()).await?;
    Ok(Json(ParkedMessages { items, total: page.total, next: page.next }))
}

async fn replay(
    State(shared): State<SubscriptionRoutesContext>,
    client: Client,
    name: Name,
    Json(replay): Json<Replay>,
) -> Result<Json<Done>, Problem> {
    let (subscriptions, name) = shared.authorize(&client, Operation::AlterConfigs, name)?;

    detached(async move {
        let result = match replay.numbers {
            Some(numbers) => subscriptions.replay_chosen(&name, numbers).await,
            None => subscriptions.replay_parked(&name, None).await,
        };
        let error = result.as_ref().err().map(|error| error as &dyn Display);
        client.audit_change("replay_parked", Resource::group(&name.to_string()), error);
        result.map(|()| Json(Done {})).map_err(problem)
    })
    .await?
}

async fn set_backoff(
    State(shared): State<SubscriptionRoutesContext>,
    client: Client,
    name: Name,
    Json(RetryBackoff { first_ms, max_ms }): Json<RetryBackoff>,
) -> Result<Json<Done>, Problem> {
    let (subscriptions, name) = shared.authorize(&client, Operation::AlterConfigs, name)?;
    let backoff = Backoff { first_ms, max_ms: max_ms.unwrap_or(BACKOFF_MAX_MS_DEFAULT) };

    detached(async move {
        let result = subscriptions.set_backoff(&name, backoff).await;
        let error = result.as_ref().err().map(|error| error as &dyn Display);
        client.audit_change("set_backoff", Resource::group(&name.to_string()), error);
        result.map(|()| Json(Done {})).map_err(problem)
    })
    .await?
}

impl SubscriptionRoutesContext {
    fn permissions(&self, client: &Client) -> Permissions {
        Permissions(self.store.for_caller(client.0.clone()))
    }

    fn authorize(
        &self,
        client: &Client,
        operation: Operation,
        Path((stream, group)): Name,
    ) -> Result<(Subscriptions, SubscriptionName), Problem> {
        let name = SubscriptionName::new(&stream, &group);
        self.permissions(client).check(operation, &name)?;
        Ok((self.subscriptions.get()?, name))
    }
}

fn described(info: Info, permissions: &Permissions) -> PersistentSubscription {
    let name = info.definition.name();
    let backoff = info.definition.settings.backoff;
    let consumers = info.connections.into_iter().map(|each| SubscriptionConsumer {
        name: each.profile.connection_name,
        user: each.profile.user,
        address: each.profile.from,
        in_flight: each.in_flight,
        available_slots: each.available_slots,
    });

    PersistentSubscription {
        stream: name.source().to_owned(),
        group: name.group().to_owned(),
        live: info.is_live,
        replaying: info.is_replaying,
        checkpoint: info.last_checkpointed,
        last_known: info.last_known,
        in_flight: info.in_flight,
        retrying: info.retrying,
        parked: info.parked,
        consumers: consumers.collect(),
        may_replay: permissions.allows(Operation::AlterConfigs, &name),
        backoff: RetryBackoff {
            first_ms: backoff.map_or(0, |own| own.first_ms),
            max_ms: backoff.map(|own| own.max_ms),
        },
    }
}

fn problem(error: ManageError) -> Problem {
    match error {
        ManageError::Unknown(_) => Problem::not_found("unknown-subscription", error.to_string()),
        ManageError::Propose(error) => error.into(),
        ManageError::Read(error) => error.into(),
        ManageError::Append(AppendError::Conflict(_)) => {
            Problem::change_refused("another message was parked meanwhile; try again")
        }
        ManageError::Append(error) => error.into(),
        ManageError::Closed => Problem::unavailable(error.to_string()),
        ManageError::Exists(_) | ManageError::TooMany { .. } | ManageError::Invalid(_) => {
            Problem::change_refused(error.to_string())
        }
    }
}
