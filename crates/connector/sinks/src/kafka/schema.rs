//! Registers a schema for the rows in the registry of the other cluster.

use daybook_relation::{RecordEncoder, schema_text, schema_type_of_option};
use daybook_sink_target::{TargetError, TargetSpec, exchange};
use daybook_types::SchemaId;
use reqwest::header::CONTENT_TYPE;
use reqwest::{RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::json;

const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Default, Deserialize)]
struct Answer {
    id: Option<SchemaId>,
    schema: Option<String>,
    message: Option<String>,
}

pub(super) async fn encoder_of(spec: &TargetSpec, topic: &str) -> Result<RecordEncoder, TargetError> {
    let format = schema_type_of_option(spec.options.get("format").unwrap_or("json")).map_err(TargetError::Invalid)?;
    let Some(schema_type) = format else { return Ok(RecordEncoder::default()) };
    if spec.is_records {
        return Err(TargetError::invalid("FROM TOPIC copies records unchanged; remove the option format"));
    }

    let url =
        format!("{}/subjects/{topic}-value/versions", spec.options.required("registry_url")?.trim_end_matches('/'));
    let http = spec.options.http_client()?;
    let latest = ask(spec, http.get(format!("{url}/latest"))).await?;

    let text = schema_text(schema_type, topic, spec.schema.fields(), latest.schema.as_deref());
    let body = json!({ "schemaType": schema_type.name(), "schema": text }).to_string();
    let registered = ask(spec, http.post(url).header(CONTENT_TYPE, "application/json").body(body)).await?;

    let id = registered.id.ok_or_else(|| TargetError::invalid("registry_url is not the URL of a schema registry"))?;
    RecordEncoder::with_schema(schema_type, &text, id).map_err(TargetError::invalid)
}

async fn ask(spec: &TargetSpec, mut request: RequestBuilder) -> Result<Answer, TargetError> {
    if let Some(user) = spec.options.get("registry_user") {
        request = request.basic_auth(user, spec.options.get("registry_password"));
    }

    let (status, body) = exchange(request, ANSWER_BYTES_MAX).await?;
    let answer: Answer = serde_json::from_slice(&body).unwrap_or_default();
    if status.is_success() || status == StatusCode::NOT_FOUND {
        return Ok(answer);
    }

    let message = format!("the schema registry answered {status}: {}", answer.message.unwrap_or_default());
    let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    Err(if is_temporary { TargetError::Unavailable(message) } else { TargetError::Invalid(message) })
}
