//! The JSON object in which the REST API of the schema registry sends a schema, and its conversion to and from the
//! stored form. Our server and our client both use it, so that they agree on the fields.

use daybook_types::{Schema, SchemaId, SchemaReference, SchemaType, SchemaVersion};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SchemaDocument {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<i32>)]
    pub version: Option<SchemaVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<i32>)]
    pub id: Option<SchemaId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// Avro by default.
    pub schema_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub references: Option<Vec<SchemaReference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Map<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub rule_set: Option<Map<String, Value>>,
    pub schema: String,
}

impl SchemaDocument {
    pub fn into_schema(self) -> Result<Schema, String> {
        let name = self.schema_type.as_deref().filter(|name| !name.is_empty()).unwrap_or("AVRO");
        let schema_type =
            SchemaType::from_name(name).ok_or_else(|| format!("{name:?} is not AVRO, JSON or PROTOBUF"))?;
        if self.schema.trim().is_empty() {
            return Err("the schema is empty; send its text as a string in \"schema\"".to_owned());
        }

        let parts = [("metadata", self.metadata), ("ruleSet", self.rule_set)].into_iter();
        let parts: Map<_, _> = parts.filter_map(|(name, part)| Some((name.to_owned(), part?.into()))).collect();
        let annotations = (!parts.is_empty()).then(|| Value::Object(parts).to_string());
        Ok(Schema { schema_type, text: self.schema, references: self.references.unwrap_or_default(), annotations })
    }
}

impl From<&Schema> for SchemaDocument {
    fn from(schema: &Schema) -> Self {
        Self {
            schema_type: Some(schema.schema_type.to_string()),
            references: (!schema.references.is_empty()).then(|| schema.references.clone()),
            schema: schema.text.clone(),
            ..schema.annotations.as_ref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
        }
    }
}
