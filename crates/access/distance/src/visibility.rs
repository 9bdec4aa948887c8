//! Removes from the monitoring figures what a user may not see.
//!
//! A *sample* has the names and the rates of all topics, groups, views and sinks of a node. A user gets only those that
//! it may describe. The system tables of SQL and the HTTP routes both use this file, so they cannot differ.
//!
//! In a `Sample`, a *reader* is a consumer group, a subscription, a table, a view or a sink. Its `subject` says which,
//! and its `distance` is its lag, in total and for each topic. `stuck` lists what makes no progress. A `TopicLoad` has
//! the figures of one topic, and `has_streams` marks an event topic. Such a topic stores the event streams of the
//! *category* with its name, unless that name begins with `_`.
//!
//! `user.allows` reads only the ACLs, whereas `user.describes` also accepts ownership and SQL grants.

use std::borrow::Cow;

use daybook_auth::{Identity, Operation, Resource};

use crate::{Distance, Reader, ReaderTopic, Sample, Stuck, Subject, TopicLoad};

impl Sample {
    /// The readers that `user` may describe, without the topics that the user may not describe.
    pub fn readers_for<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = Cow<'a, Reader>> {
        let sees_all = user.is_administrator();
        let is_visible = move |part: &ReaderTopic| sees_all || self.shows_topic(user, &part.topic);

        self.readers.iter().filter(move |reader| sees_all || self.shows_figures(user, &reader.subject)).map(
            move |reader| {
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
            },
        )
    }

    pub fn stuck_for<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = &'a Stuck> {
        self.stuck.iter().filter(|stuck| {
            self.shows_figures(user, &stuck.subject)
                && stuck.topic.as_ref().is_none_or(|topic| self.shows_topic(user, topic))
        })
    }

    /// The figures of a table count the records of rows that its policies hide, so they need the right to its topic.
    /// Those of a view with policies are for its owner, and for users who may describe the cluster.
    fn shows_figures(&self, user: &Identity, subject: &Subject) -> bool {
        match subject {
            Subject::Table { topic, has_row_security: true, .. } if !self.shows_topic(user, topic) => false,
            Subject::View { name, has_row_security: true } => {
                let is_owner = user.access().definitions().get(name).is_some_and(|view| user.owns(view));
                (is_owner || self.shows(user, &Subject::Cluster)) && self.shows(user, subject)
            }
            _ => self.shows(user, subject),
        }
    }

    fn shows(&self, user: &Identity, subject: &Subject) -> bool {
        let describes = |resource| user.allows(Operation::Describe, resource);
        match subject {
            Subject::Group(name) => describes(Resource::group(name)),
            Subject::Subscription { group, category, topic } => {
                describes(Resource::group(group)) && user.allows_stream(Operation::Describe, category, topic)
            }
            Subject::Table { name, topic, .. } => {
                let has_streams = self.topic(topic).is_some_and(|load| load.has_streams) && !topic.starts_with('_');
                let category = if has_streams { Resource::category(topic) } else { Resource::topic(topic) };
                let names = [Resource::view(name), Resource::topic(topic), category];

                user.allows_either(Operation::Describe, &names)
                    || user.describes(Resource::view(name)) && !user.denies(Operation::Describe, &names)
            }
            Subject::View { name, .. } => user.describes(Resource::view(name)),
            Subject::Sink(name) => user.describes(Resource::sink(name)),
            Subject::Transaction(id) => describes(Resource::transactional_id(id)),
            Subject::Cluster => describes(Resource::CLUSTER),
        }
    }

    fn shows_topic(&self, user: &Identity, name: &str) -> bool {
        self.topic(name).is_some_and(|topic| topic.allows(user, Operation::Describe))
    }
}

impl TopicLoad {
    /// Whether `user` may perform the operation on this topic. Rules for a category also apply to the event topic with
    /// its name.
    pub fn allows(&self, user: &Identity, operation: Operation) -> bool {
        let topic = Resource::topic(&self.name);
        let is_category = self.has_streams && !self.name.starts_with('_');
        user.allows_either(operation, &[topic, if is_category { Resource::category(&self.name) } else { topic }])
    }
}
