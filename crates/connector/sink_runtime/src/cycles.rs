//! Finds out whether the events of a sink can reach its own input.
//!
//! Suppose that one sink reads the category `a` and appends to `b`, and another reads `b` and appends to `a`. Unless a query
//! filters them, each event then causes another one, and the disk fills up. The same is true for sinks into topics.
//! So each sink of a cycle needs the option `allow_cycle`. A *changelog*, the topic to which a view writes its changes,
//! is treated as a sink here, but can be a part of a cycle without that option.
//!
//! These are methods of [`Environment`] (`runner.rs`), which has what all sinks of a node share. Its `views` has the
//! SQL definitions and plans queries, and `shard` reads the topics. `plan(sink).topics` are the topics that a sink
//! reads. `written_topic` is the topic that it writes, and is `None` for a target outside this cluster. A *category* is
//! a topic with streams of events.

use std::collections::BTreeSet;

use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::DefinitionKind;
use daybook_text::{SqlError, sqlstate};
use daybook_view::changelog_of;

use crate::runner::Environment;

impl Environment {
    /// Fails if `sink` is in a cycle with a sink that does not allow that. This can be `sink` itself.
    /// It takes the place of a stored sink with its name.
    pub fn refuse_cycle(&self, sink: &SinkDefinition) -> Result<(), SqlError> {
        let definitions = self.views.definitions();
        let changelogs = definitions.all().filter_map(|view| changelog_of(view));
        let others = definitions.sinks().cloned().chain(changelogs).filter(|other| other.name != sink.name);
        let writers = Vec::from_iter(others.filter(|other| other.written_topic().is_some()).chain([sink.clone()]));

        let is_view = |name: &str| definitions.get(name).is_some_and(|item| item.kind != DefinitionKind::Sink);
        let forbids_cycle = |writer: &SinkDefinition| !is_view(&writer.name) && !writer.allows_cycle();
        if !writers.iter().any(forbids_cycle) {
            return Ok(());
        }

        // A writer is in a cycle with `sink` if the output of each reaches the other.
        let is_fed_by_sink =
            |writer: &SinkDefinition| self.upstream_of(writer, &writers).iter().any(|found| found.name == sink.name);
        let upstream = self.upstream_of(sink, &writers);
        if !upstream.into_iter().any(|writer| forbids_cycle(writer) && is_fed_by_sink(writer)) {
            return Ok(());
        }

        // The user may not be allowed to see the other members of the cycle, so they are not named.
        let topic = sink.written_topic().unwrap_or_default();
        let message = format!(
            "what the sink writes to \"{topic}\" reaches its own input, so this cycle could write records without end"
        );
        let hint = "write to another topic or category; or make sure that a query omits what the cycle has written, and \
                    set allow_cycle = 'true' for each of its sinks";
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    }

    /// Those of `writers` whose output reaches `reader`, directly or through others. A writer that cannot be planned has no
    /// inputs here, because it does not run.
    fn upstream_of<'w>(&self, reader: &SinkDefinition, writers: &'w [SinkDefinition]) -> Vec<&'w SinkDefinition> {
        let catalog = self.shard.catalog();
        let inputs_of = |sink: &SinkDefinition| self.plan(sink).map(|plan| plan.topics).unwrap_or_default();

        let mut found = Vec::new();
        let mut visited = BTreeSet::new();
        let mut ahead = inputs_of(reader);
        while let Some(id) = ahead.pop() {
            let Some(topic) = catalog.topic_by_id(id).filter(|_| visited.insert(id)) else { continue };
            for writer in writers.iter().filter(|writer| writer.written_topic() == Some(topic.name.as_str())) {
                ahead.extend(inputs_of(writer));
                found.push(writer);
            }
        }
        found
    }
}
