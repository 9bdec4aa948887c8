//! The gRPC service `event_store.client.persistent_subscriptions.PersistentSubscriptions`, with which KurrentDB's
//! clients manage and consume persistent subscriptions.
//!
//! A persistent subscription is a work queue: a named *group* of consumers shares the events of a source, and the
//! server remembers their progress. `daybook_queues` implements that. This service converts the messages, checks the
//! rights, and records changes in the audit topic.
//!
//! A *definition* is the source, group name and settings of a subscription. An event is *parked* when it is set aside,
//! because a consumer asked for that or it was retried too often.

use std::fmt::Display;

use daybook_auth::{Operation, Resource};
use daybook_event_store::EventStore;
use daybook_handle::ServiceHandle;
use daybook_queues::persistent_subscription::{ManageError, Source, SubscriptionName, Subscriptions};
use futures::stream::BoxStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming, async_trait};

use self::permissions::Permissions;
use super::options::Options;
use crate::caller_rights::store_for;
use crate::proto::event_store::client::Empty;
use crate::proto::event_store::client::persistent_subscriptions as messages;
use crate::proto::event_store::client::persistent_subscriptions::persistent_subscriptions_server::{
    PersistentSubscriptions, PersistentSubscriptionsServer,
};
use crate::uploads::{DEFAULT_MESSAGE_BYTES_MAX, with_whole_messages};
use messages::{
    CreateReq, CreateResp, DeleteReq, DeleteResp, GetInfoReq, GetInfoResp, ListReq, ListResp, ReadReq, ReadResp,
    ReplayParkedReq, ReplayParkedResp, TruncateParkedReq, TruncateParkedResp, UpdateReq, UpdateResp,
};

mod info;
mod name;
pub(crate) mod permissions;
mod read;
mod refusal;
mod settings;
#[cfg(test)]
mod tests;

/// The service, to be mounted beside the others.
pub fn server(
    store: EventStore,
    subscriptions: ServiceHandle<Subscriptions>,
    options: Options,
) -> PersistentSubscriptionsServer<Service> {
    PersistentSubscriptionsServer::new(Service { store, subscriptions, options })
}

/// The routes of [`server`], to be mounted beside others on one port.
pub fn routes(store: EventStore, subscriptions: ServiceHandle<Subscriptions>, options: Options) -> Routes {
    // The wrapper receives each message completely, within a shared memory budget, before the service decodes it.
    with_whole_messages(Routes::new(server(store, subscriptions, options)), DEFAULT_MESSAGE_BYTES_MAX)
}

pub struct Service {
    store: EventStore,
    subscriptions: ServiceHandle<Subscriptions>,
    options: Options,
}

impl Service {
    /// Subscriptions run only on the leader of the cluster. Another member directs the client there.
    fn subscriptions(&self) -> Result<Subscriptions, Status> {
        self.subscriptions.get().map_err(|_| super::error_code::not_leader(self.store.shard()))
    }

    fn permissions<T>(&self, request: &Request<T>) -> Permissions {
        Permissions(store_for(&self.store, request.extensions()))
    }

    /// Authorizes a change of a group, makes it and records it in the audit topic, even if the client disconnects meanwhile.
    async fn change<T: Send + 'static, F>(
        &self,
        permissions: Permissions,
        (operation, action): (Operation, &'static str),
        name: SubscriptionName,
        change: impl FnOnce(Subscriptions, SubscriptionName) -> F,
    ) -> Result<(), Status>
    where
        F: Future<Output = Result<T, ManageError>> + Send + 'static,
    {
        permissions.authorize(operation, &name)?;
        let change = change(self.subscriptions()?, name.clone());
        let audited = tokio::spawn(async move {
            let error = change.await.err();
            if let Some(caller) = permissions.caller() {
                caller.audit_change(
                    action,
                    Resource::group(&name.to_string()),
                    error.as_ref().map(|error| error as &dyn Display),
                );
            }
            error.map_or(Ok(()), |error| Err(refusal::of_manage(&error, &name)))
        });
        audited.await.map_err(|error| Status::internal(error.to_string()))?
    }
}

#[async_trait]
impl PersistentSubscriptions for Service {
    type ReadStream = BoxStream<'static, Result<ReadResp, Status>>;

    async fn create(&self, request: Request<CreateReq>) -> Result<Response<CreateResp>, Status> {
        let permissions = self.permissions(&request);
        let definition = settings::to_create(request.into_inner())?;
        let name = definition.name();
        let create = |all: Subscriptions, _| async move { all.create(definition).await };
        self.change(permissions, (Operation::AlterConfigs, "create_subscription"), name, create).await?;
        Ok(Response::new(CreateResp {}))
    }

    async fn update(&self, request: Request<UpdateReq>) -> Result<Response<UpdateResp>, Status> {
        let permissions = self.permissions(&request);
        let definition = settings::to_update(request.into_inner())?;
        let name = definition.name();
        let update = |all: Subscriptions, _| async move { all.update(definition).await };
        self.change(permissions, (Operation::AlterConfigs, "update_subscription"), name, update).await?;
        Ok(Response::new(UpdateResp {}))
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        let permissions = self.permissions(&request);
        let name = name::to_delete(request.into_inner())?;
        let delete = move |all: Subscriptions, name: SubscriptionName| async move { all.delete(&name).await };
        self.change(permissions, (Operation::Delete, "delete_subscription"), name, delete).await?;
        Ok(Response::new(DeleteResp {}))
    }

    async fn read(&self, request: Request<Streaming<ReadReq>>) -> Result<Response<Self::ReadStream>, Status> {
        let permissions = self.permissions(&request);
        read::read(&self.subscriptions()?, &self.options, permissions, request).await.map(Response::new)
    }

    async fn get_info(&self, request: Request<GetInfoReq>) -> Result<Response<GetInfoResp>, Status> {
        let permissions = self.permissions(&request);
        let name = name::to_get_info(request.into_inner())?;
        permissions.authorize(Operation::Describe, &name)?;
        let info = self.subscriptions()?.info(&name).await.map_err(|error| refusal::of_manage(&error, &name))?;
        Ok(Response::new(GetInfoResp { subscription_info: Some(info::message(info)) }))
    }

    async fn list(&self, request: Request<ListReq>) -> Result<Response<ListResp>, Status> {
        let permissions = self.permissions(&request);
        let source = name::to_list(request.into_inner())?;
        let name = SubscriptionName::new(source.as_deref().unwrap_or_default(), "");
        let infos = self.subscriptions()?.list(source.as_deref()).await;
        let mut infos = infos.map_err(|error| refusal::of_manage(&error, &name))?;
        infos.retain(|info| permissions.allows(Operation::Describe, &info.definition.name()));
        if infos.is_empty() && source.is_some() {
            return Err(refusal::unknown(&name));
        }
        Ok(Response::new(ListResp { subscriptions: infos.into_iter().map(info::message).collect() }))
    }

    async fn replay_parked(&self, request: Request<ReplayParkedReq>) -> Result<Response<ReplayParkedResp>, Status> {
        let permissions = self.permissions(&request);
        let (name, limit) = name::to_replay(request.into_inner())?;
        let replay =
            move |all: Subscriptions, name: SubscriptionName| async move { all.replay_parked(&name, limit).await };
        self.change(permissions, (Operation::AlterConfigs, "replay_parked"), name, replay).await?;
        Ok(Response::new(ReplayParkedResp {}))
    }

    async fn truncate_parked(
        &self,
        request: Request<TruncateParkedReq>,
    ) -> Result<Response<TruncateParkedResp>, Status> {
        let permissions = self.permissions(&request);
        let (name, limit) = name::to_truncate(request.into_inner())?;
        let truncate =
            move |all: Subscriptions, name: SubscriptionName| async move { all.truncate_parked(&name, limit).await };
        self.change(permissions, (Operation::Delete, "truncate_parked"), name, truncate).await?;
        Ok(Response::new(TruncateParkedResp {}))
    }

    async fn restart_subsystem(&self, _request: Request<Empty>) -> Result<Response<Empty>, Status> {
        // The listener has already checked the right to this call, and audits it (see `grpc_methods.rs`). The call
        // concerns all groups, so an error has no name to report.
        let name = SubscriptionName::new("", "");
        self.subscriptions()?.restart().await.map_err(|error| refusal::of_manage(&error, &name))?;
        Ok(Response::new(Empty {}))
    }
}

/// Whether the group's numbers are positions in `$all`, which have their own format in the protocol.
fn counts_in_all(source: &Source) -> bool {
    matches!(source, Source::All(_))
}
