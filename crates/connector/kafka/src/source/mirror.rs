//! Runs a *mirror*, the source that copies the topics of another Kafka cluster, for one connection.
//!
//! It first copies the schemas, and creates the local topics. Then it follows records, topics, schemas and group
//! offsets concurrently, and the first error ends all of them. If a user has requested a *promotion*, which ends the
//! copy so that clients can write here, the run returns when everything is copied.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use async_trait::async_trait;
use daybook_connector_api::sink::TargetOptions;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream};
use daybook_connector_statements::source::Promotion;
use daybook_kafka_client::Cluster;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};

use crate::source::failure::{failed, kafka_failed};
use crate::source::options::{MirrorOptions, matches};
use crate::source::schemas::SchemaMirror;
use crate::source::status::Observations;
use crate::source::topics::{self, Layout};
use crate::source::writer::MirrorWriter;

const TOPICS_INTERVAL: Duration = Duration::from_secs(3);
/// How often the topics are checked while a broker reports errors for a partition.
const TOPICS_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// Apache Kafka, or another system with its protocol.
#[derive(Debug)]
pub(crate) struct KafkaUpstream;

pub(crate) struct Mirror<'a> {
    pub context: &'a SourceContext,
    pub options: MirrorOptions,
    pub schemas: Option<SchemaMirror<'a>>,
    pub writer: MirrorWriter<'a>,
    /// The connection for topics. It is locked while they are copied, so that none is created twice.
    pub cluster: Mutex<Cluster>,
    pub observed: parking_lot::Mutex<Observations>,
    /// Notified when the metadata is probably outdated.
    pub outdated: Notify,
}

#[async_trait]
impl Upstream for KafkaUpstream {
    /// Checks that the source can work as defined. Creates nothing.
    async fn examine(&self, context: &SourceContext, is_new: bool) -> Result<Vec<String>, CaptureError> {
        let (options, schemas) = configure(context)?;
        let mut cluster = options.connect().await?;
        let selected = topics::selected(context, &options, &mut cluster).await?;

        let mut patterns = options.topics.included.iter().flatten();
        if is_new && let Some(unused) = patterns.find(|each| !selected.iter().any(|topic| matches(each, &topic.name))) {
            let error = CaptureError::new(format!("no upstream topic matches '{unused}'"));
            return Err(error.remedy("Correct the option topics, or allow the user to read the topic."));
        }

        for part in selected.chunks(topics::TOPICS_PER_STEP_MAX) {
            part.iter().try_for_each(|topic| topics::local_copy(context, &topic.name).map(drop))?;
            topics::upstream_configs(&mut cluster, part).await?;
        }
        if let Some(schemas) = schemas {
            schemas.subjects().await?;
        }
        Ok(Vec::new())
    }

    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let (options, schemas) = configure(context)?;
        let cluster = Mutex::new(options.connect().await?);
        let writer = MirrorWriter::open(context).await?;
        let mirror = Mirror {
            context,
            options,
            schemas,
            writer,
            cluster,
            observed: Default::default(),
            outdated: Notify::new(),
        };

        mirror.copy_schemas().await?;
        let layout = mirror.copy_topics().await?;

        let is_promoting = context.source.promotion == Promotion::Requested;
        tokio::select! {
            Err(error) = mirror.follow_topics(layout) => Err(error),
            Err(error) = mirror.follow_schemas() => Err(error),
            Err(error) = mirror.follow_groups(), if !is_promoting => Err(error),
            reached = mirror.reach_end(), if is_promoting => reached,
            never = mirror.report_status() => match never {},
        }
    }

    /// Renews the lag in the status of a source that is paused, stopped or about to retry.
    async fn observe(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let (options, _) = configure(context)?;
        let mut cluster = options.connect().await?;
        let selected = topics::selected(context, &options, &mut cluster).await?;
        let ends = topics::upstream_ends(&mut cluster, &selected).await.map_err(kafka_failed)?;

        let behind = ends.iter().map(|(partition, end)| end.0.abs_diff(topics::local_end(context, partition).0));
        let behind = behind.fold(0, u64::saturating_add);
        context.status.send_modify(|status| status.behind_records = Some(behind));
        Ok(())
    }
}

impl Mirror<'_> {
    /// Starts the fetchers again whenever the partitions or their leaders change. A `Layout` lists the copied
    /// partitions by the address of their upstream leader.
    async fn follow_topics(&self, mut layout: Layout) -> Result<Infallible, CaptureError> {
        loop {
            layout = tokio::select! {
                Err(error) = self.follow_records(&layout) => return Err(error),
                changed = self.next_layout(&layout) => changed?,
            };
        }
    }

    async fn next_layout(&self, current: &Layout) -> Result<Layout, CaptureError> {
        loop {
            sleep(TOPICS_INTERVAL_MIN).await;
            let _ = timeout(TOPICS_INTERVAL, self.outdated.notified()).await;

            let layout = self.copy_topics().await?;
            if layout != *current {
                return Ok(layout);
            }
        }
    }

    pub async fn copy_schemas(&self) -> Result<(), CaptureError> {
        let Some(schemas) = &self.schemas else { return Ok(()) };
        schemas.copy_all().await
    }

    async fn follow_schemas(&self) -> Result<Infallible, CaptureError> {
        let Some(schemas) = &self.schemas else { return pending().await };
        schemas.follow().await
    }
}

fn configure(context: &SourceContext) -> Result<(MirrorOptions, Option<SchemaMirror<'_>>), CaptureError> {
    let given = TargetOptions(context.source.resolve()?.values().clone());
    Ok((MirrorOptions::of(&given).map_err(failed)?, SchemaMirror::of(context, &given)?))
}
