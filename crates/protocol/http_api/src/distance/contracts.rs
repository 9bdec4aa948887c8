//! The HTTP route `/distances/contracts`, which `daybook check` calls. A *contract* is a requirement in the configs of
//! a topic, such as "records can be replayed for one day". The response says for each one whether the retention and the
//! measured rates meet it.
//!
//! The `Sampler` takes this node's measurements, and `current` is the latest one. Given the user, `check_contracts`
//! leaves out what that user may not see.

use daybook_distance::ContractCheck;
use daybook_listen::route::{Client, Json, Page, Paging, Problem, Query, State, blocking};
use daybook_sampler::Sampler;
use serde::Deserialize;
use utoipa::IntoParams;

#[derive(Deserialize, IntoParams)]
pub(crate) struct ContractFilter {
    /// Only the checks of this topic.
    topic: Option<String>,
}

pub(crate) async fn list(
    State(sampler): State<Sampler>,
    Client(user): Client,
    paging: Paging,
    Query(ContractFilter { topic }): Query<ContractFilter>,
) -> Result<Json<Page<ContractCheck>>, Problem> {
    blocking(move || {
        let mut checks = sampler.current().check_contracts(&sampler.shards().catalog(), Some(&user));
        checks.retain(|check| paging.matches(&check.topic) && topic.as_ref().is_none_or(|topic| *topic == check.topic));
        Json(paging.page(checks, |check| check))
    })
    .await
}
