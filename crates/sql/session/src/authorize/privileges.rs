//! What the user of a session may read and see (`docs/reference/security/sql.md`).
//!
//! A query needs READ on what it names, but not on the inputs of its views. Errors and notices can quote records, so they
//! lose their details if the user may not read those inputs.
//!
//! Rights come from *access rules*, which are Kafka's ACLs and are checked by [`Identity`], and from the owners and
//! grants of definitions (`privileges/definitions.rs`). The rules call every table, view and function a "view". A
//! *subject* is a name in the schema registry, and a *category* is a group of event streams. A [`Readable`] names one
//! input of a query.
//!
//! `permits`, `permits_on`, `grants` and `grants_rows` are in that other file. The first two combine rules and grants,
//! and the others look only at owners and grants. `allows_either` needs a rule that allows one of several names, and
//! none that denies any of them. `Readable::AllRows` stands for all rows of a relation with row policies, including the
//! hidden ones. A user may read it only if no policy restricts that user. An *earlier position* is the LSN of a query
//! with `AS OF`.

pub(crate) mod default_grants;
mod definitions;
pub(crate) mod readable;

use std::sync::Arc;

use datafusion::common::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_auth::{Identity, Operation, Resource};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::CatalogItem;
use daybook_table::schema_type_of_option;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::PartitionId;
use futures::TryStreamExt;
use parking_lot::Mutex;

pub(crate) use self::definitions::Basis;
use self::readable::{Readable, is_restricted};
use crate::context::define_error::permission_denied;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::final_name;

pub(crate) const INSUFFICIENT_PRIVILEGE: &str = sqlstate::INSUFFICIENT_PRIVILEGE;
/// The SQLSTATE of reading a view that cannot compute its result. The message contains the view's error, which can
/// quote a value.
const STALLED: &str = sqlstate::SYSTEM_ERROR;

/// A user of this engine. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct Privileges {
    pub identity: Identity,
    pub shared: Arc<EngineContext>,
    /// The version of the catalog in which owners and grants are looked up, such as that of an open transaction. The
    /// clones for one session share it.
    pub basis: Arc<Mutex<Basis>>,
}

impl Privileges {
    pub fn allows(&self, operation: Operation, readable: &Readable) -> bool {
        match readable {
            Readable::Table { name, .. } | Readable::View(name) if is_temporary(name) => true,
            Readable::Table { name, topic, subjects } => {
                let is_denied =
                    |subject: &String| operation == Operation::Read && self.identity.denies_subjects(subject);
                let names = self.names_of_records(topic, Resource::view(name));
                let is_granted =
                    || self.grants_rows(operation, name, topic) && !self.identity.denies(operation, &names);
                (self.identity.allows_either(operation, &names) || is_granted()) && !subjects.iter().any(is_denied)
            }
            Readable::View(name) => self.permits(operation, Resource::view(name)),
            Readable::Topic(topic) => self.allows_topic(operation, topic),
            Readable::AllEvents => self.identity.allows_all_streams(operation),
            Readable::AllRows { name, .. } => {
                !self.shared.definitions().get(name).is_some_and(|found| is_restricted(&self.identity, found))
            }
        }
    }

    pub fn allows_topic(&self, operation: Operation, topic: &str) -> bool {
        self.identity.allows_either(operation, &self.names_of_records(topic, Resource::topic(topic)))
    }

    /// Whether the user may learn why a table has rejected a record of the partition. The reason can quote the record,
    /// and name a field of its schema.
    pub fn reads_rejections(&self, partition: PartitionId) -> bool {
        if self.identity.is_administrator() {
            return true;
        }
        let catalog = self.shared.shard.catalog();
        let Some(topic) = catalog.topic_by_id(partition.topic).map(|topic| topic.name.as_str()) else { return false };

        let definitions = self.shared.definitions();
        let tables = definitions.of_kind(DefinitionKind::Table);
        let has_unreadable_schema = |table: Readable| match table {
            Readable::Table { topic: own, subjects, .. } if own == topic => subjects.iter().any(|subject| {
                self.identity.denies_subjects(subject) || !self.identity.allows_subject(Operation::Read, subject)
            }),
            _ => false,
        };
        self.allows_topic(Operation::Read, topic)
            && !tables.map(|table| self.readable(table)).any(has_unreadable_schema)
    }

    /// Whether catalogs and hints may show the definition.
    pub fn sees(&self, definition: &CatalogItem) -> bool {
        if let Some((relation, _)) = definition.as_policy() {
            return self.definition(relation).is_some_and(|relation| self.sees(&relation));
        }
        if definition.kind == DefinitionKind::Connection {
            return self.identity.has_any_privilege(definition);
        }

        if self.identity.is_administrator() || is_temporary(&definition.name) {
            return true;
        }

        match (definition.kind, self.readable(definition)) {
            (DefinitionKind::Source, _) => false,
            (_, Readable::Table { name, topic, .. }) => {
                let names = self.names_of_records(&topic, Resource::view(&name));
                self.identity.allows_either(Operation::Describe, &names)
                    || (self.grants(Operation::Describe, definition)
                        && !self.identity.denies(Operation::Describe, &names))
            }
            _ => self.permits_on(Operation::Describe, definition),
        }
    }

    pub fn readable(&self, definition: &CatalogItem) -> Readable {
        let name = final_name(definition).to_owned();
        match (definition.kind == DefinitionKind::Table).then(|| definition.table()) {
            Some(Ok(table)) => Readable::table(name, table),
            _ => Readable::View(name),
        }
    }

    /// Like [`Self::permits`], and records a denial.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), SqlError> {
        if self.permits(operation, resource) {
            return Ok(());
        }
        Err(self.denial(operation, resource))
    }

    pub fn authorize_subject(&self, operation: Operation, subject: &str) -> Result<(), SqlError> {
        self.identity.authorize_subject(operation, subject).map_err(|denied| permission_denied(&denied))
    }

    /// Fails unless the user may read the schemas of `subject`, with which a table decodes. It can end in `*`.
    pub fn authorize_schemas(&self, subject: &str) -> Result<(), SqlError> {
        if self.identity.denies_subjects(subject) {
            return Err(permission_denied(&self.identity.deny(Operation::Read, Resource::subject(subject))));
        }
        self.authorize_subject(Operation::Read, subject)
    }

    /// Fails unless the user may let a view or sink write to `topic` with the option `format`. That includes creating
    /// the topic and its schema even if they exist, because the writer creates them again after a deletion.
    pub fn authorize_output(&self, topic: &str, format: Option<&str>) -> Result<(), SqlError> {
        self.authorize(Operation::Write, Resource::topic(topic))?;
        self.authorize(Operation::Create, Resource::topic(topic))?;

        if !matches!(format.map(schema_type_of_option), Some(Ok(Some(_)))) {
            return Ok(());
        }

        // The errors of the writer name the fields of the schema that the topic's config chooses.
        let chosen =
            self.shared.shard.catalog().topic(topic).and_then(|topic| topic.settings.value_schema.subject.clone());
        chosen.map_or(Ok(()), |subject| self.authorize_schemas(&subject))?;
        self.authorize_subject(Operation::Write, &format!("{topic}-value"))
    }

    pub fn authorize_reads(&self, reads: &[Readable]) -> Result<(), SqlError> {
        self.first_denied(reads).map_or(Ok(()), |readable| Err(self.deny_read(readable)))
    }

    /// Fails unless the user may compute views from their `inputs` at an earlier position. That needs rights on the
    /// inputs, because the position can be from before the user was granted the view. The history that a materialized
    /// view retains is part of that view.
    pub fn authorize_history(&self, inputs: &[Readable]) -> Result<(), SqlError> {
        self.authorize_past_policies(inputs)?;
        let mut records = inputs.iter().filter(|input| !matches!(input, Readable::View(_) | Readable::AllRows { .. }));
        let Some(denied) = records.find(|input| !self.allows(Operation::Read, input)) else { return Ok(()) };

        // Only the audit record names the input.
        let message = "permission denied: computing a view at an earlier position requires READ on its inputs";
        Err(SqlError { message: message.to_owned(), ..self.deny_read(denied) }
            .with_hint("read the current rows, or a materialized view within its retained history"))
    }

    /// Whether [`Self::authorize_history`] would succeed. It records no denial.
    pub fn allows_history(&self, inputs: &[Readable]) -> bool {
        inputs.iter().all(|input| {
            matches!(input, Readable::View(_) | Readable::AllRows { allows_history: true, .. })
                || self.allows(Operation::Read, input)
        })
    }

    /// Fails if a query at an earlier position could return rows that the policies of the user hide now.
    pub fn authorize_past_policies(&self, inputs: &[Readable]) -> Result<(), SqlError> {
        let mut relations =
            inputs.iter().filter(|input| matches!(input, Readable::AllRows { allows_history: false, .. }));
        let Some(denied) = relations.find(|input| !self.allows(Operation::Read, input)) else { return Ok(()) };

        let message = "permission denied: the row policies for this query cannot be applied at an earlier position";
        Err(SqlError { message: message.to_owned(), ..self.deny_read(denied) }
            .with_detail("a policy reads another relation or the clock, or a view has the policies of its owner")
            .with_hint("read the current rows"))
    }

    /// Records the denial.
    pub fn deny_read(&self, readable: &Readable) -> SqlError {
        let resource = match readable {
            Readable::AllRows { name, .. } => {
                let message = "permission denied: the statement could reveal rows that a row policy hides".to_owned();
                return SqlError {
                    message,
                    ..permission_denied(&self.identity.deny(Operation::Read, Resource::view(name)))
                };
            }
            Readable::Table { name, .. } | Readable::View(name) => Resource::view(name),
            Readable::Topic(topic) => Resource::topic(topic),
            Readable::AllEvents => Resource::category("*"),
        };
        self.denied_read(readable, resource)
    }

    pub fn first_denied<'r>(&self, reads: &'r [Readable]) -> Option<&'r Readable> {
        reads.iter().find(|readable| !self.allows(Operation::Read, readable))
    }

    /// The error of a running query, whose views have read `inputs`, as the user may see it.
    pub fn redact(&self, error: SqlError, inputs: &[Readable]) -> SqlError {
        let is_about_resources = error.sqlstate.starts_with("53") || error.sqlstate.starts_with("57");
        // This error of a table quotes no value.
        if error.cause.as_deref() == Some(&daybook_text::ErrorCause::UnfitRow) && self.first_denied(inputs).is_none() {
            error
        } else if error.sqlstate == STALLED && !self.identity.is_administrator() {
            SqlError::new(
                STALLED,
                "a view that this statement reads is stalled or has failing rows, or a value does not fit its column",
            )
            .with_hint("a user who may read its inputs finds the reason and the remedy in daybook.views or daybook.table_errors")
        } else if !is_about_resources && self.first_denied(inputs).is_some() {
            SqlError::new(error.sqlstate, format!("the query failed with SQLSTATE {}", error.sqlstate))
                .with_detail("the message is hidden, because it can contain values from the inputs of a view, or rows that a policy hides")
                .with_hint("a user who may read those inputs gets the full message")
        } else {
            error
        }
    }

    /// Applies [`Self::redact`] to the errors of a stream. An input can be renamed while the stream runs, so the rights
    /// are checked for its present name.
    pub fn redact_rows(&self, rows: SendableRecordBatchStream, inputs: &[Readable]) -> SendableRecordBatchStream {
        let privileges = self.clone();
        let inputs = inputs.to_vec();
        let schema = rows.schema();
        let named_in = self.shared.definitions();
        let redact = move |error| {
            let current = privileges.shared.definitions();
            let inputs = Vec::from_iter(inputs.iter().map(|input| input.renamed(&named_in, &current)));
            DataFusionError::External(Box::new(privileges.redact(to_sql_error(error), &inputs)))
        };
        Box::pin(RecordBatchStreamAdapter::new(schema, rows.map_err(redact)))
    }

    /// Fails if the user is no longer signed in, or if this member can no longer know that.
    pub fn admit(&self) -> Result<(), SqlError> {
        if self.shared.shard.is_outdated() {
            return Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, daybook_handle::Outdated.to_string()));
        }

        self.identity
            .admit()
            .map_err(|error| SqlError::new(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, error.to_string()))
    }

    /// Rules for a category also apply to the event topic with its name. `alias` is another name for the same records.
    fn names_of_records<'n>(&self, topic: &'n str, alias: Resource<'n>) -> [Resource<'n>; 3] {
        let has_streams = self.shared.shard.catalog().topic(topic).is_some_and(|topic| topic.settings.streams);
        let category = if has_streams && !topic.starts_with('_') { Resource::category(topic) } else { alias };
        [alias, Resource::topic(topic), category]
    }
}

/// The view that belongs to a sink is covered by the rules of that sink, and a replacement by those of its view.
pub(crate) fn resource_of(definition: &CatalogItem) -> Resource<'_> {
    let name = final_name(definition);
    match definition.kind {
        DefinitionKind::Sink => Resource::sink(name),
        _ => daybook_connector_statements::sink::sink_of_view(name).map_or(Resource::view(name), Resource::sink),
    }
}
