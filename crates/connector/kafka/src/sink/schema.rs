//! Creates the encoder for the values that a Kafka sink writes.
//!
//! If the option `format` needs a schema, this derives one from the columns, and registers it in the schema registry of
//! the other cluster, where the consumers look it up.

use daybook_connector_api::sink::{TargetError, TargetSpec};
use daybook_kafka_client::registry_of_connector;
use daybook_net::http::{RequestError, found};
use daybook_table::{RecordEncoder, schema_text, schema_type_of_option};
use daybook_types::{Schema, SchemaKey};
use reqwest::StatusCode;
use serde_json::Value;

pub(super) async fn encoder_of(spec: &TargetSpec, topic: &str) -> Result<RecordEncoder, TargetError> {
    let format = schema_type_of_option(spec.options.get("format").unwrap_or("json")).map_err(TargetError::Invalid)?;
    let Some(schema_type) = format else { return Ok(RecordEncoder::default()) };
    if spec.is_records {
        return Err(TargetError::invalid("FROM TOPIC copies records unchanged; remove the option format"));
    }

    let registry = registry_of_connector(&spec.options)?;
    let subject = format!("{topic}-value");
    let latest = found(registry.document(&SchemaKey::Latest(subject.clone())).await).map_err(failure)?;

    let text = schema_text(schema_type, topic, spec.schema.fields(), latest.map(|latest| latest.schema).as_deref());
    let schema = Schema { schema_type, text, ..Schema::default() };
    let id = registry.register(&subject, &schema).await.map_err(failure)?;
    RecordEncoder::with_schema(schema_type, &schema.text, id).map_err(TargetError::invalid)
}

fn failure(error: RequestError) -> TargetError {
    match error {
        RequestError::Malformed(_) | RequestError::Refused { status: StatusCode::NOT_FOUND, .. } => {
            TargetError::invalid("registry_url is not the URL of a schema registry")
        }
        RequestError::Refused { status, body, .. } => {
            let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
            let message =
                format!("the schema registry answered {status}: {}", answer["message"].as_str().unwrap_or_default());
            let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            if is_temporary { TargetError::Unavailable(message) } else { TargetError::Invalid(message) }
        }
        error => error.into(),
    }
}
