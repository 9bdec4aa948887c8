//! Builds the pages of a category that is published as a Linked Data Event Stream (LDES), in JSON-LD.
//!
//! The root page describes the stream and its retention. Every page is a *node* of a tree, and has either events or
//! *relations*, which are links to the pages for smaller ranges of positions. All links are relative, so they also work
//! behind a proxy.
//!
//! A *category* is all streams whose names begin with the same word, such as `order-1` and `order-2`. A *position* is
//! the number of an event among all events of the store.

use std::sync::Arc;

use axum::http::StatusCode;
use daybook_auth::Operation;
use daybook_catalog::{TimestampKind, Topic};
use daybook_event_store::{EventScope, EventStore, ReadError};
use daybook_listen::route::Problem;
use daybook_types::{Offset, TimestampMs};
use serde_json::{Value, json};

use crate::ldes::member::{self, POSITION, RECORDED, date_time, literal};
use crate::ldes::tree::{PageContent, PageRange};

pub(crate) struct Publication {
    /// Limited to the rights of the client.
    pub store: EventStore,
    pub topic: Arc<Topic>,
    /// The suffix of each page's name. A restore to an earlier point begins a new *timeline*, in which the same
    /// positions get other events. The suffix keeps caches from returning the pages of the old one. It is empty in the
    /// first timeline.
    pub timeline: String,
    data_context: Option<Value>,
}

impl Publication {
    /// Finds a published category. Rights are checked first, so a denial does not show whether the category exists.
    pub async fn open(store: EventStore, category: &str) -> Result<Self, Problem> {
        store.authorize(Operation::Read, EventScope::Category(category))?;
        // First apply all acknowledged writes. A node of the cluster that is further ahead may have linked to this page
        // from a complete one, which the client does not read again.
        store.shard().catch_up_unless_cut_off().await?;

        let is_published = |topic: &Arc<Topic>| {
            // `settings.streams` marks an *event topic*, whose records are events. A category is stored in the event
            // topic of the same name.
            let is_category = topic.settings.streams && !category.starts_with('_') && !category.contains('-');
            is_category && config(topic, "daybook.ldes").eq_ignore_ascii_case("true")
        };
        let topic = store.shard().catalog().topic(category).cloned().filter(is_published).ok_or_else(|| {
            let detail = format!("{category:.250} is not a category whose own event topic has daybook.ldes=true");
            Problem::not_found("not-published", detail)
        })?;

        let data_context = match config(&topic, "daybook.ldes.context") {
            "" => None,
            url if url.starts_with("https://") || url.starts_with("http://") => Some(url.into()),
            json => Some(serde_json::from_str(json).map(Value::Object).map_err(|error| {
                let detail = format!("set daybook.ldes.context of topic {category} to a URL or a JSON object: {error}");
                Problem::new(StatusCode::CONFLICT, "invalid-context", "the JSON-LD context is invalid", detail)
            })?),
        };
        let timeline = store.shard().timelines().current_branch().map(|branch| format!(".{}", branch.id));
        Ok(Self { store, topic, timeline: timeline.unwrap_or_default(), data_context })
    }

    /// Builds the root page as JSON-LD. It reads files, so it can block.
    pub fn root(&self) -> Result<Value, ReadError> {
        let name = self.topic.name.as_str();
        let mut stream = json!({
            "@id": format!("{name}#stream"),
            "@type": "ldes:EventStream",
            "ldes:sequencePath": { "@id": POSITION },
            "tree:view": { "@id": name },
        });
        if self.is_chronological() {
            stream["ldes:timestampPath"] = json!({ "@id": RECORDED });
        }

        let mut root = self.node(name, stream, &format!("{name}/"), &PageRange::below_root(&self.store));
        if let Some(policy) = self.retention_policy()? {
            root["ldes:retentionPolicy"] = policy;
        }
        Ok(root)
    }

    pub fn page(&self, range: PageRange, content: &PageContent) -> Value {
        let mut stream = json!({ "@id": format!("../{}#stream", self.topic.name), "@type": "ldes:EventStream" });
        stream["tree:member"] =
            content.events.iter().map(|event| member::of(event, self.data_context.as_ref())).collect();

        let mut page = self.node(&format!("{range}{}", self.timeline), stream, "", &content.links);
        if content.is_complete {
            page["ldes:immutable"] = true.into();
        }
        page
    }

    fn node(&self, id: &str, stream: Value, folder: &str, links: &[PageRange]) -> Value {
        let mut node = json!({
            // Only prefixes, because the data of events would inherit other terms.
            "@context": {
                "daybook": "urn:daybook:event:",
                "dcterms": "http://purl.org/dc/terms/",
                "ldes": "https://w3id.org/ldes#",
                "rdf": "http://www.w3.org/1999/02/22-rdf-syntax-ns#",
                "tree": "https://w3id.org/tree#",
                "xsd": "http://www.w3.org/2001/XMLSchema#",
            },
            "@id": id,
            "@type": "tree:Node",
        });

        node["dcterms:isPartOf"] = stream;
        node["tree:relation"] = links.iter().flat_map(|link| self.relations(folder, *link)).collect();
        node
    }

    fn relations(&self, folder: &str, link: PageRange) -> Vec<Value> {
        let node = json!({ "@id": format!("{folder}{link}{}", self.timeline) });
        // When ldes-client 0.3 orders by time, it reads every bound as a date, and skips the links that appear to go back.
        if self.is_chronological() {
            return vec![json!({ "@type": "tree:Relation", "tree:node": node })];
        }

        let bounds = [("tree:GreaterThanOrEqualToRelation", link.from), ("tree:LessThanRelation", link.to)];
        Vec::from(bounds.map(|(kind, bound)| {
            json!({ "@type": kind, "tree:node": node, "tree:path": { "@id": POSITION }, "tree:value": bound.0 })
        }))
    }

    /// Whether the times of the events never decrease, so that a client may resume after the latest time that it has
    /// seen. That holds only if the log assigns them, and not the writers.
    fn is_chronological(&self) -> bool {
        self.topic.settings.timestamp_kind == TimestampKind::LogAppendTime
    }

    fn retention_policy(&self) -> Result<Option<Value>, ReadError> {
        let duration_ms = self.topic.settings.retention_ms_limit();
        let start = self.complete_from()?;

        let mut policy = json!({ "@id": format!("{}#retention", self.topic.name) });
        if let Some(duration_ms) = duration_ms {
            policy["ldes:fullLogDuration"] = literal("xsd:duration", format!("PT{}S", duration_ms / 1000));
        }
        if let Some(start) = start {
            policy["ldes:startingFrom"] = date_time(start);
        }
        Ok((duration_ms.is_some() || start.is_some()).then_some(policy))
    }

    /// The latest start of a partition that was trimmed, for whatever reason.
    fn complete_from(&self) -> Result<Option<TimestampMs>, ReadError> {
        let shard = self.store.shard();
        let mut latest = None;
        for id in self.topic.partition_ids() {
            if shard.partition(id).is_some_and(|ends| ends.start_offset > Offset(0)) {
                let first = shard.offset_for_timestamp(id, TimestampMs(0))?;
                latest = latest.max(Some(first.map_or(TimestampMs(shard.clock().record_time_ms()), |(_, time)| time)));
            }
        }
        Ok(latest)
    }
}

fn config<'a>(topic: &'a Topic, name: &str) -> &'a str {
    topic.configs.get(name).map_or("", |value| value.trim())
}
