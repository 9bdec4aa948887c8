//! The HTTP route at which the sources `FROM WEBHOOK` receive their requests. It needs no sign-in: each source has its
//! own token, signature or condition. The answer comes after the events are committed.

use axum::extract::Request;
use axum::http::{StatusCode, header};
use daybook_connector_api::source::Sources;
use daybook_listen::route::{Json, Path, Permission, Problem, Query, Route, Routes, State, read_body};
use daybook_listen::run_sized;
use daybook_webhook::source::{Deliveries, Endpoint, KIND, Received, Refusal};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::sql_process::SqlProcess;

#[derive(Clone)]
pub(crate) struct WebhookApi {
    pub sources: Sources,
    pub sql: SqlProcess,
}

#[derive(Deserialize, IntoParams)]
struct WebhookParameters {
    /// The token of the source, for a sender that cannot set the header `Authorization`.
    token: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct WebhookReceipt {
    /// The number of new events.
    stored: usize,
    /// The number of events that were dropped, because the topic has their ids.
    repeated: usize,
}

impl WebhookApi {
    pub fn routes(self) -> Routes {
        let permission = Permission::OwnSecret("the token or the signature of the source");
        let route = Route::post("/webhooks/{source}", "Deliver a request to a webhook source", permission);
        Routes::group("Webhooks", self).add(route.accepts::<String>("*/*").for_end_users(), receive).finish()
    }
}

async fn receive(
    State(api): State<WebhookApi>,
    Path(name): Path<String>,
    Query(parameters): Query<WebhookParameters>,
    request: Request,
) -> Result<Json<WebhookReceipt>, Problem> {
    let unknown = || Problem::not_found("unknown-source", "there is no webhook source with this name");
    let context = api.sources.active(&name, KIND.source).ok_or_else(unknown)?.map_err(Problem::unavailable)?;
    let endpoint = Endpoint::of(&context.source).map_err(|error| {
        tracing::warn!(source = name, reason = error.what, "cannot read the options of the source");
        Problem::unavailable("this member cannot read the options of the source; its log has the reason")
    })?;

    let headers = request.headers().clone();
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    let bearer =
        authorization.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer")).map(|(_, token)| token.trim());
    endpoint.credentials.check_token(parameters.token.as_deref().or(bearer)).map_err(problem)?;

    let (body, _memory) = read_body(request).await?;
    let bytes = body.len();
    let received = Received { headers, body, time_ms: context.shard().clock().now_ms() };
    run_sized(bytes, || endpoint.credentials.check_signature(&received)).map_err(problem)?;
    if let Some(condition) = endpoint.condition(&received) {
        // The text of an error can quote the secret.
        let refusal = match api.sql.check_request(condition).await.map_err(Problem::unavailable)? {
            Ok(true) => None,
            Ok(false) => Some("the check of the source is not true for this request".to_owned()),
            Err(error) => {
                Some(format!("the check of the source fails for this request, with SQLSTATE {}", error.sqlstate))
            }
        };
        refusal.map_or(Ok(()), |reason| Err(problem(Refusal::NotAuthentic(reason))))?;
    }

    let events = run_sized(bytes, || endpoint.deliveries.events(&received)).map_err(problem)?;
    let stored = Deliveries::store(&context.store.clone().guarding_tables(), events).await.map_err(problem)?;
    context.count(0, stored.new as u64);
    Ok(Json(WebhookReceipt { stored: stored.new, repeated: stored.repeated }))
}

fn problem(refusal: Refusal) -> Problem {
    match refusal {
        Refusal::NotAuthentic(detail) => {
            Problem::new(StatusCode::UNAUTHORIZED, "not-authentic", "the request is not authentic", detail)
        }
        Refusal::Invalid(detail) => Problem::unprocessable(detail),
        Refusal::Append(error) => error.into(),
    }
}
