//! The standard gRPC health service, which UmaDB's clients and load balancers call. The server counts as serving unless
//! its *shard*, the replicated log with the state that is built from it, has crashed. Other failures, such as a missing
//! leader, are reported by the individual calls.

use daybook_handle::ShardHandle;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::server::NamedService;
use tonic::{Request, Response, Status, async_trait};

use super::{Service, until_stopping};
use crate::proto::grpc::health::v1::health_check_response::ServingStatus;
use crate::proto::grpc::health::v1::health_server::Health;
use crate::proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use crate::proto::umadb::v1::dcb_server::DcbServer;

pub(super) struct Serving {
    pub(super) shard: ShardHandle,
    pub(super) stopping: Option<watch::Receiver<bool>>,
}

#[async_trait]
impl Health for Serving {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        match is_known(&service) {
            true => Ok(Response::new(answer(self.status()))),
            false => Err(Status::not_found(format!("unknown service {service}"))),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let status = match is_known(&request.into_inner().service) {
            true => self.status(),
            false => ServingStatus::ServiceUnknown,
        };

        let mut shard = self.shard.status();
        let crash = async move {
            let crashes = status == ServingStatus::Serving && shard.wait_for(|shard| shard.has_crashed).await.is_ok();
            if crashes { ServingStatus::NotServing } else { std::future::pending().await }
        };
        let statuses = stream::iter([status]).chain(stream::once(crash)).chain(stream::pending());
        Ok(Response::new(until_stopping(statuses.map(answer).map(Ok).boxed(), self.stopping.clone())))
    }
}

impl Serving {
    fn status(&self) -> ServingStatus {
        if self.shard.status().borrow().has_crashed { ServingStatus::NotServing } else { ServingStatus::Serving }
    }
}

fn is_known(service: &str) -> bool {
    service.is_empty() || service == DcbServer::<Service>::NAME
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
