//! Handles Kafka's DeleteTopics request, which deletes topics with all their records. Newer versions can name a topic
//! by its id. Each topic is authorized separately, and gets its own result.
//!
//! `topic_change::apply` proposes the commands to the replicated log, audits them, and returns one result for each, in
//! order.

use std::collections::HashSet;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_command::{Command, DeleteTopic};
use daybook_types::TopicId;
use uuid::Uuid;

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::handlers::topic_change;
use crate::refusal::{Refusal, code_and_text};
use crate::topic_ref::TopicRef;
use crate::wire::messages::delete_topics_response::DeletableTopicResult;
use crate::wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use crate::wire::{self, text};

/// From this version on a topic is named by name or by id; before, there is a list of names.
const BY_ID_FROM: i16 = 6;

/// A topic as the request names it, and its result.
struct Asked {
    name: Option<TopicName>,
    id: Uuid,
    outcome: Result<TopicId, Refusal>,
}

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let named: Vec<(Option<TopicName>, Uuid)> = if caller.version >= BY_ID_FROM {
        request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).collect()
    } else {
        request.topic_names.into_iter().map(|name| (Some(name), Uuid::nil())).collect()
    };
    let catalog = broker.shards.catalog();
    let mut asked = find(caller, &catalog, named);

    let found = asked.iter().filter_map(|asked| asked.outcome.as_ref().ok().copied());
    let commands = found.map(|id| Command::DeleteTopic(DeleteTopic { id })).collect();
    let mut results = topic_change::apply(broker, caller, commands).await.into_iter();
    for asked in asked.iter_mut().filter(|asked| asked.outcome.is_ok()) {
        if let Some(Err(refusal)) = results.next() {
            asked.outcome = Err(refusal);
        }
    }
    DeleteTopicsResponse::default().with_responses(asked.into_iter().map(response).collect())
}

fn find(caller: &Caller, catalog: &Catalog, named: Vec<(Option<TopicName>, Uuid)>) -> Vec<Asked> {
    let mut seen = HashSet::new();
    let mut asked = Vec::with_capacity(named.len());
    for (name, id) in named {
        let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
        let (outcome, name) = match (&name, id.is_nil()) {
            (Some(_), false) => (invalid("specify a topic by name or by id, not by both"), name),
            (None, true) => (invalid("neither name nor id of the topic is given"), name),
            (Some(asked_name), true) => {
                let topic = TopicRef::Name(asked_name.0.clone()).find(catalog).map(|topic| topic.id);
                // A user who may describe the name may also learn that it does not exist.
                let is_known_missing = topic.is_err() && caller.may_describe(Resource::topic(asked_name));
                let allowed = if is_known_missing {
                    Ok(())
                } else {
                    caller.authorize(Operation::Delete, Resource::topic(asked_name))
                };
                (allowed.and(topic.map_err(Refusal::from)), name)
            }
            (None, false) => match TopicRef::Id(id).find(catalog) {
                Ok(topic) => {
                    let resource = Resource::topic(topic.name.as_str());
                    let outcome = caller.check(Operation::Delete, resource).map(|()| topic.id).map_err(Refusal::from);
                    (outcome, caller.may_describe(resource).then(|| TopicName(text(resource.name))))
                }
                Err(error) => (Err(error.into()), None),
            },
        };
        let outcome = outcome.and_then(|id| match seen.insert(id) {
            true => Ok(id),
            false => invalid("the topic is named twice in this request"),
        });
        asked.push(Asked { name, id, outcome });
    }
    asked
}

fn response(asked: Asked) -> DeletableTopicResult {
    let (code, message) = code_and_text(&asked.outcome);
    let id = asked.outcome.map_or(asked.id, wire::uuid);
    DeletableTopicResult::default()
        .with_name(asked.name)
        .with_topic_id(id)
        .with_error_code(code)
        .with_error_message(message)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        since(6, "topics", List(&Struct(&[since(6, "name", Text), since(6, "topic_id", Fixed(16))]))),
        between(1, 5, "topic_names", List(&Text)),
        always("timeout_ms", Fixed(4)),
    ]
};
