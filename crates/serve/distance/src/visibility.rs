//! The part of a sample that a user may see. SQL and HTTP both use it.

use std::borrow::Cow;

use daybook_auth::{Identity, Operation, Resource};

use crate::{Distance, Reader, ReaderTopic, Sample, Stuck, Subject, TopicLoad};

impl Sample {
    /// The readers that `user` may describe, without the topics that the user may not describe.
    pub fn readers_for<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = Cow<'a, Reader>> {
        let sees_all = user.is_administrator();
        let is_visible = move |part: &ReaderTopic| sees_all || self.shows_topic(user, &part.topic);

        self.readers.iter().filter(move |reader| sees_all || reader.subject.is_visible(user)).map(move |reader| {
            if reader.topics.iter().all(is_visible) {
                return Cow::Borrowed(reader);
            }

            let mut reader = reader.clone();
            reader.topics.retain(is_visible);
            // The right to a view or sink includes its progress. The offsets of a group also need the right to their topic.
            if matches!(reader.subject, Subject::Group(_)) {
                reader.distance = Distance::of_all(reader.topics.iter().map(|part| part.distance));
            }
            Cow::Owned(reader)
        })
    }

    pub fn stuck_for<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = &'a Stuck> {
        self.stuck.iter().filter(|stuck| {
            stuck.subject.is_visible(user) && stuck.topic.as_ref().is_none_or(|topic| self.shows_topic(user, topic))
        })
    }

    fn shows_topic(&self, user: &Identity, name: &str) -> bool {
        self.topic(name).is_some_and(|topic| topic.allows(user, Operation::Describe))
    }
}

impl TopicLoad {
    /// Rules for a category also apply to the event topic with its name.
    pub fn allows(&self, user: &Identity, operation: Operation) -> bool {
        let topic = Resource::topic(&self.name);
        let is_category = self.has_streams && !self.name.starts_with('_');
        user.allows_either(operation, &[topic, if is_category { Resource::category(&self.name) } else { topic }])
    }
}

impl Subject {
    fn is_visible(&self, user: &Identity) -> bool {
        let describes = |resource| user.allows(Operation::Describe, resource);
        match self {
            Self::Group(name) => describes(Resource::group(name)),
            Self::Subscription { group, category, topic } => {
                describes(Resource::group(group)) && user.allows_stream(Operation::Describe, category, topic)
            }
            Self::View(name) => user.describes(Resource::view(name)),
            Self::Sink(name) => user.describes(Resource::sink(name)),
            Self::Transaction(id) => describes(Resource::transactional_id(id)),
            Self::Cluster => describes(Resource::CLUSTER),
        }
    }
}
