//! The JSON objects of the schema registry's REST API that only its handlers need. Their field names are those of
//! Confluent's registry, because its clients depend on them.

use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct SchemaUse {
    pub subject: String,
    pub version: i32,
}

#[derive(Serialize, ToSchema)]
pub struct CompatibilityResult {
    pub is_compatible: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<String>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigDocument {
    /// A request can also call it `compatibility`.
    pub compatibility_level: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_policy: Option<&'static str>,
}

#[derive(Serialize, ToSchema)]
pub struct ModeDocument {
    pub mode: &'static str,
}
