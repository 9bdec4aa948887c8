//! Prepares a Kafka sink before it writes: connects to the other cluster, creates missing topics, and checks the
//! rights.
//!
//! Each table needs two topics: one for its records, and a compacted one for the position of the sink. This file also
//! chooses the transactional id, which all tables of the sink share.
//!
//! The *position* says how far the sink has read its input, and names the sink that owns the topic. A `TargetSpec`
//! describes one table of the sink. Connecting must not disturb a running writer, so that writer is fenced only later,
//! by `claim`.

use std::sync::Arc;
use std::time::Duration;

use daybook_connector_api::sink::target_names::fill_template;
use daybook_connector_api::sink::{
    Epoch, SeparateTargets, SinkMode, SinkTableName, Target, TargetError, TargetGroup, TargetOptions, TargetSpec,
};
use daybook_kafka_client::{Cluster, ClusterOptions, KafkaCode, NewTopic, TopicPartition, TopicView, WireOptions};
use daybook_record::Compression;
use daybook_table::RecordEncoder;
use daybook_types::PartitionIndex;
use tokio::sync::Mutex;

use super::end_offsets::EndOffsets;
use super::position::StoredPosition;
use super::schema::encoder_of;
use super::session::Session;
use super::{ID_PREFIX, Kafka, failure};

/// Keeps the option `topic` as it was before [`name_target`]. Users cannot give this option.
const TOPIC_TEMPLATE: &str = "topic_template";
const POSITION_TIMEOUT: Duration = Duration::from_secs(5);
const CLEANUP_POLICY: &str = "cleanup.policy";
/// A broker learns of a new topic shortly after the controller has answered.
const NEW_TOPIC_ATTEMPTS_MAX: usize = 100;
const NEW_TOPIC_PAUSE: Duration = Duration::from_millis(100);

/// For a sink with several tables, fills in `{table}` and `{schema}` in the option `topic` of one table.
pub(super) fn name_target(options: &mut TargetOptions, sink: &str, name: &SinkTableName) -> Result<(), TargetError> {
    let default = format!("{sink}.{{table}}");
    let template = options.get("topic").unwrap_or(&default).to_owned();
    options.0.insert(TOPIC_TEMPLATE.to_owned(), template);
    fill_template(options, "topic", &default, name)
}

/// Only checks that the cluster accepts the credentials.
pub(super) async fn sign_in(spec: TargetSpec) -> Result<(), TargetError> {
    connect_cluster(&spec.options).await.map(drop)
}

pub(super) async fn connect(specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    let id = transactional_id(&specs[0])?;
    let cluster = connect_cluster(&specs[0].options).await?;

    let session = Arc::new(Mutex::new(Session::new(cluster, id.clone())));
    let tables = SeparateTargets::open(specs, |spec| connect_table(spec, Arc::clone(&session))).await?;
    session.lock().await.cluster.check_transactional_id(&id).await.map_err(failure)?;

    Ok(Box::new(tables.with_transaction(move || {
        let session = Arc::clone(&session);
        Box::pin(async move { session.lock().await.commit().await })
    })))
}

async fn connect_cluster(options: &TargetOptions) -> Result<Cluster, TargetError> {
    let settings = ClusterOptions { wire: WireOptions::of_connector(options)?, ..ClusterOptions::default() };
    Cluster::connect(options.required("brokers")?, settings).await.map_err(failure)
}

/// The id must stay the same when tables are added or removed. Sinks with different tables can have the same template.
fn transactional_id(spec: &TargetSpec) -> Result<String, TargetError> {
    let topic = spec.options.required("topic")?;
    Ok(match ["transactional_id", TOPIC_TEMPLATE, "position_topic"].map(|name| spec.options.get(name)) {
        [Some(given), ..] => given.to_owned(),
        [_, Some(template), _] => format!("{ID_PREFIX}{template}-{}", spec.name),
        [.., Some(position_topic)] => format!("{ID_PREFIX}{topic}-{position_topic}"),
        _ => format!("{ID_PREFIX}{topic}"),
    })
}

async fn connect_table(spec: TargetSpec, shared: Arc<Mutex<Session>>) -> Result<Box<dyn Target>, TargetError> {
    let options = &spec.options;
    let name = options.required("topic")?;
    let compression = options.choice("compression", &["lz4", "none", "gzip", "snappy", "zstd"])?;
    let position_topic = options.get("position_topic").map_or(format!("{name}-daybook-position"), str::to_owned);
    if position_topic == name {
        return Err(TargetError::invalid("position_topic must differ from topic"));
    }

    let replication = options.parsed("replication_factor")?;
    let is_upsert = spec.mode == SinkMode::Upsert;
    let new_topic = |name: &str, partitions, is_compacted: bool| {
        let configs = Vec::from_iter(is_compacted.then(|| (CLEANUP_POLICY.to_owned(), "compact".to_owned())));
        NewTopic { name: name.to_owned(), partitions, replication, configs }
    };

    let mut session = shared.lock().await;
    let cluster = &mut session.cluster;
    let topic = ensure_topic(cluster, &new_topic(name, options.parsed("partitions")?, is_upsert)).await?;
    ensure_topic(cluster, &new_topic(&position_topic, Some(1), true)).await?;
    check_compacted(cluster, &position_topic).await?;

    cluster.check_topic_rights(name, is_upsert).await.map_err(failure)?;
    cluster.check_topic_rights(&position_topic, true).await.map_err(failure)?;

    let mut kafka = Kafka {
        session: Arc::clone(&shared),
        partitions: topic.partitions.len().max(1) as i32,
        topic,
        positions: TopicPartition::new(&position_topic, PartitionIndex(0)),
        compression: Compression::ALL
            .into_iter()
            .find(|known| known.name() == compression)
            .unwrap_or(Compression::None),
        encoder: RecordEncoder::default(),
        epoch: Epoch::default(),
        written: EndOffsets::default(),
        unscanned: Vec::new(),
        spec,
    };

    // This fails early if another sink owns the topic. An open transaction can hide the stored position until `claim`
    // fences its writer, so `claim` repeats the check.
    if !session.has_hidden_position {
        let reading = StoredPosition::read(&mut session.cluster, &kafka.positions, &kafka.topic.name);
        let result = tokio::time::timeout(POSITION_TIMEOUT, reading).await;
        if let Ok(Ok(stored)) = result {
            kafka.check_owner(&mut session.cluster, stored).await?;
        } else {
            session.has_hidden_position = true;
        }
    }
    drop(session);

    kafka.encoder = encoder_of(&kafka.spec, &kafka.topic.name).await?;
    Ok(Box::new(kafka))
}

async fn ensure_topic(cluster: &mut Cluster, topic: &NewTopic) -> Result<TopicView, TargetError> {
    for attempt in 0..NEW_TOPIC_ATTEMPTS_MAX {
        match cluster.topic(&topic.name, false).await {
            Err(error) if error.code() == Some(KafkaCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            found => return found.map_err(failure),
        }

        if attempt > 0 {
            tokio::time::sleep(NEW_TOPIC_PAUSE).await;
        } else if let Err(error) = cluster.create_topic(topic).await
            && error.code() != Some(KafkaCode::TOPIC_ALREADY_EXISTS)
        {
            return Err(failure(error));
        }
    }
    Err(TargetError::Unavailable(format!("the brokers do not list the new topic {} yet", topic.name)))
}

/// Retention would delete the position of an idle sink, which would then send its records again.
async fn check_compacted(cluster: &mut Cluster, topic: &str) -> Result<(), TargetError> {
    let configs = cluster.topic_configs(topic).await.map_err(failure)?;
    if configs.iter().any(|config| config.name == CLEANUP_POLICY && config.value.as_deref() != Some("compact")) {
        return Err(TargetError::Invalid(format!("the position topic {topic} must have {CLEANUP_POLICY}=compact")));
    }
    Ok(())
}
