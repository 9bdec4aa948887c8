//! A client of the schema registry's REST API.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::Context;
use daybook_client::http::{Client, HttpError, encoded};
use daybook_registry_api::SchemaDocument;
use daybook_types::{RegisteredSchema, Schema, SchemaId, SchemaKey, SchemaSource};

#[derive(Debug)]
pub struct RegistryClient {
    pub http: Client,
}

impl RegistryClient {
    pub fn new(http: Client) -> Self {
        Self { http }
    }

    pub fn document(&self, key: &SchemaKey) -> Result<SchemaDocument, HttpError> {
        self.http.get(&match key {
            SchemaKey::Id(id) => format!("/schemas/ids/{id}"),
            SchemaKey::Guid(guid) => format!("/schemas/guids/{guid}"),
            SchemaKey::Latest(subject) => format!("/subjects/{}/versions/latest", encoded(subject)),
            SchemaKey::Version(subject, version) => {
                format!("/subjects/{}/versions/{version}?deleted=true", encoded(subject))
            }
        })
    }

    /// A schema with all that it refers to.
    pub fn schema(&self, key: &SchemaKey) -> anyhow::Result<Option<RegisteredSchema>> {
        let document = match self.document(key) {
            Err(HttpError::Problem { status: 404, .. }) => return Ok(None),
            found => found?,
        };
        let (id, guid) = document.id.zip(document.guid.as_ref()).context("the registry's answer has no id")?;
        let guid = guid.parse()?;

        let mut source = SchemaSource::from(document.into_schema().map_err(anyhow::Error::msg)?);
        self.add_dependencies(&source.schema, &mut HashSet::new(), &mut source.dependencies)?;
        Ok(Some(RegisteredSchema { id, guid, source }))
    }

    pub fn register(&self, subject: &str, schema: &Schema) -> anyhow::Result<SchemaId> {
        let body = serde_json::to_string(&SchemaDocument::from(schema))?;
        let answer: SchemaDocument = self.http.post(&format!("/subjects/{}/versions", encoded(subject)), &body)?;
        answer.id.context("the registry's answer has no id")
    }

    fn add_dependencies(
        &self,
        schema: &Schema,
        names: &mut HashSet<String>,
        out: &mut Vec<(String, Arc<Schema>)>,
    ) -> anyhow::Result<()> {
        for reference in &schema.references {
            if names.insert(reference.name.clone()) {
                let document = self.document(&SchemaKey::Version(reference.subject.clone(), reference.version))?;
                let target = document.into_schema().map_err(anyhow::Error::msg)?;
                self.add_dependencies(&target, names, out)?;
                out.push((reference.name.clone(), Arc::new(target)));
            }
        }
        Ok(())
    }
}
