//! The option `topic` of a materialized view, which makes the view write the changes of its result to a topic.
//!
//! Such a *changelog* is an ordinary sink with the mode `changelog`, so the runtime of sinks writes it, and views need
//! no second mechanism for delivery and recovery. But it has no definition in the log. Every member derives one from
//! the view, and the position of the changelog is stored in a header of its records.
//!
//! This file derives that definition, checks and creates the topic, and recognizes the records of a changelog.

use std::collections::BTreeMap;

use daybook_catalog::Catalog;
use daybook_catalog::topic_config::EARLY_COMPACTION;
use daybook_command::{CreateTopic, ProposeError, TopicRefusal};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput, SinkMode};
use daybook_handle::{DefinitionKind, PartitionCut, ShardClient, VisibleError};
use daybook_query::SqlError;
use daybook_record::Record;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::{Scope, parse_identifiers};
use daybook_types::{Lsn, PartitionIndex, TopicId, TopicName};
use uuid::Uuid;

use crate::relation::StoredRelation;
use crate::types::owner_check::OwnerVerdict;

/// The header on every record of a changelog. Its value is an LSN at which the record is valid.
pub const LSN_HEADER: &[u8] = b"daybook-lsn";
/// The header on the last record of each commit of a view's changelog. Its value is the position of the changelog.
pub const POSITION_HEADER: &[u8] = b"daybook-view";

/// What a view knows about its changelog while this member writes it.
#[derive(Debug, Default)]
pub struct ChangelogProgress {
    /// The view keeps its changes after this LSN.
    pub held_after: Lsn,
    /// Why the topic cannot be written. It can quote values.
    pub failure: Option<String>,
}

/// The sink that writes the changelog of a definition. It has the name, the owner and the rights of its view.
pub fn changelog_of(view: &CatalogItem) -> Option<SinkDefinition> {
    // A view with a `future_name` is still being built to replace another one, which writes the changelog until then.
    if view.kind != DefinitionKind::MaterializedView || view.future_name().is_some() {
        return None;
    }
    let given = Some(&view.view().ok()?.options).filter(|options| options.contains_key("topic"))?;

    let names = ["topic", "partitions", "format"].into_iter();
    let mut options = BTreeMap::from_iter(names.filter_map(|name| Some((name.to_owned(), given.get(name)?.clone()))));
    // A view takes over the topic of an earlier view.
    options.insert("overwrite".to_owned(), "true".to_owned());

    Some(SinkDefinition {
        id: Uuid::from_u64_pair(view.id.created.0, view.id.number),
        name: view.name.clone(),
        former_name: None,
        input: SinkInput::Relation(view.name.clone()),
        scope: Scope::default(),
        kind: "topic".to_owned(),
        connection: None,
        mode: Some(SinkMode::Changelog),
        key: given.get("key").map(|key| parse_identifiers(key)).transpose().ok()?,
        excluded_tables: Vec::new(),
        bound: Default::default(),
        members: view.label().map(str::to_owned),
        paused: false,
        reloads: 0,
        options,
    })
}

/// Whether a changelog has written the record.
pub fn is_changelog_record(record: &Record) -> bool {
    record.headers.iter().any(|(name, _)| name == LSN_HEADER || name == POSITION_HEADER)
}

/// Creates the topic of a sink or a changelog. It is not an error if the topic exists.
pub async fn create_output_topic(
    shard: &ShardClient,
    name: TopicName,
    partitions: i32,
    is_compacted: bool,
) -> Result<Result<(), TopicRefusal>, ProposeError> {
    let configs = is_compacted.then_some(("cleanup.policy", "compact")).into_iter().chain([EARLY_COMPACTION]);
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let applied = shard.propose(CreateTopic { id: TopicId(Uuid::new_v4()), name, partitions, configs }).await?;
    shard.wait_applied(applied.lsn).await;

    Ok(match applied.answer {
        Err(TopicRefusal::Exists { .. }) => Ok(()),
        answer => answer,
    })
}

/// Creates the topic if this member is the leader, and the owner of the view has the rights. Call it before the
/// view opens, so that the topic exists once the view is readable. After a failure, the sink creates it.
pub(crate) async fn create_changelog_topic(view: &StoredRelation, (topic, partitions): &(String, i32)) {
    let leadership = view.shard.leads().filter(|_| view.shard.catalog().topic(topic).is_none());
    let Some((leadership, name)) = leadership.zip(TopicName::new(topic).ok()) else { return };

    let defined = view.definitions.current().get(&view.name()).cloned();
    let defined = defined
        .filter(|defined| changelog_of(defined).is_some_and(|sink| sink.written_topic() == Some(topic.as_str())));
    if defined.is_some_and(|defined| view.owner_check.verdict(defined.id, &view.shard) == OwnerVerdict::Allowed) {
        let _ = create_output_topic(&view.shard.fenced(leadership.term), name, *partitions, true).await;
    }
}

/// Fails unless the view `name`, which reads the topics `inputs`, may write its changes to `topic`.
pub(crate) fn check_topic(
    topic: &str,
    name: &str,
    inputs: &[TopicId],
    (catalog, definitions): (&Catalog, &SqlCatalog),
) -> Result<(), SqlError> {
    TopicName::new(topic).map_err(|error| SqlError::invalid_parameter(format!("topic: {error}")))?;
    let refused = match catalog.topic(topic) {
        Some(own) if inputs.contains(&own.id) => format!("topic: \"{topic}\" is an input of the view itself"),
        Some(own) if own.settings.streams => {
            format!("topic: \"{topic}\" is an event topic and cannot be a changelog topic")
        }
        _ if catalog.is_reserved(topic) => format!("topic: \"{topic}\" is reserved for an internal topic"),
        _ if definitions.is_sql_only(topic) => format!("topic: \"{topic}\" belongs to a table with a unique index"),
        _ => return refuse_second_writer(topic, name, definitions),
    };
    Err(SqlError::invalid_parameter(refused).with_hint("write its changes to another topic"))
}

/// Fails if another view or a sink writes to `topic`. Each of two writers would delete the rows of the other.
fn refuse_second_writer(topic: &str, name: &str, definitions: &SqlCatalog) -> Result<(), SqlError> {
    let of_views = definitions.all().filter(|view| view.name != name).filter_map(|view| changelog_of(view));
    if !of_views.chain(definitions.sinks().cloned()).any(|other| other.written_topic() == Some(topic)) {
        return Ok(());
    }

    Err(SqlError::invalid_parameter(format!("topic: another view or a sink already writes to \"{topic}\""))
        .with_hint("choose another topic, or replace that view; daybook.views shows the topic of each view"))
}

/// The first visible record of each partition that has one.
pub(crate) fn first_records(
    shard: &ShardClient,
    topic: TopicId,
) -> Result<Vec<(PartitionIndex, Record)>, VisibleError> {
    let mut first = Vec::new();
    for (partition, cut) in shard.cut_of(&[topic]).partitions() {
        let chunk = shard.visible(partition, &PartitionCut::default(), cut).next().transpose()?;
        first.extend(chunk.and_then(|chunk| chunk.records.into_iter().next()).map(|record| (partition.index, record)));
    }
    Ok(first)
}
