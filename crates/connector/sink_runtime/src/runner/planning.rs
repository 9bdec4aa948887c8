//! Turns the definition of a sink into what its runner needs for one connection.
//!
//! A *plan* says how one table is read: as the changes of a view, as the records of a topic, or as a result that only
//! grows. A *spec* describes the target of that table, with its columns, its key and its options. This file also
//! resolves the secrets, finds the kind of target, and checks that the sink's connection allows each target.
//! `CREATE SINK` uses the same code to check a definition.
//!
//! These are methods of [`Environment`] (`runner.rs`), which has what all sinks of a node share. Its `views` has the
//! SQL definitions and plans queries, and `shard` reads the topics. `kinds` lists the kinds of external targets, such
//! as PostgreSQL. `policy` says what the server allows connectors to use, and `scratch` is the directory for their
//! local files. A *connection* here is the object of `CREATE CONNECTION`, with an address, secrets and the allowed
//! targets. A *changelog* is a topic to which a materialized view writes its changes, and runs as a sink.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use daybook_connector_api::sink::{
    SeparateTargets, SinkCluster, SinkMode, TAKE_OVER_OPTION, TargetError, TargetGroup, TargetKind, TargetOptions,
    TargetSpec, record_schema,
};
use daybook_connector_statements::sink::{
    CHECK_OPTION, CONSISTENT_OPTION, ConnectionKind, LOAD_OPTION, SinkDefinition, SinkInput, SinkOptions,
    TableDescription,
};
use daybook_handle::{Definition, DefinitionKind};
use daybook_sql_catalog::CatalogItem;
use daybook_text::{SqlError, sqlstate};
use daybook_view::{RowKeys, SinkFeed, SinkPlan, changelog_of};

use super::Environment;
use crate::fault::Fault;
use crate::writer::CheckSchedule;
use crate::{event_target, topic_target};

/// Connects to the targets of all tables. A sink without tables needs no connection.
///
/// This can migrate a large table, so it has no time limit. Each target limits its own requests.
pub(crate) async fn connect(kind: &TargetKind, specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    if specs.is_empty() { Ok(Box::new(SeparateTargets::default())) } else { (kind.connect)(specs).await }
}

impl Environment {
    /// The sink that this node runs for a definition.
    pub(super) fn sink_of(&self, stored: &Definition) -> Option<SinkDefinition> {
        let item = || self.views.definitions().item_of(stored);
        match stored.kind {
            DefinitionKind::Sink if self.kinds.is_some() => item().sink().ok().cloned(),
            DefinitionKind::MaterializedView => changelog_of(&item()),
            _ => None,
        }
    }

    /// One plan for each table of the sink.
    pub fn plans(&self, sink: &SinkDefinition) -> Result<Vec<SinkPlan>, SqlError> {
        if sink.input.has_several_tables() {
            self.views.sink_planner().plan_sink_tables(sink)
        } else {
            Ok(vec![self.plan(sink)?])
        }
    }

    /// Plans how a sink with one input reads its rows.
    pub fn plan(&self, sink: &SinkDefinition) -> Result<SinkPlan, SqlError> {
        let SinkInput::Topic(name) = &sink.input else {
            return self.views.sink_planner().plan_sink(sink, sink.input.select().unwrap_or_default());
        };
        if sink.requires_upserts() {
            return Err(SqlError::unsupported("the records of a topic can only be appended")
                .with_hint("for upserts, create a table with a key over the topic"));
        }

        let unknown = || SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("topic \"{name}\" does not exist"));
        let topics = vec![self.shard.catalog().topic(name).ok_or_else(unknown)?.id];
        let keys = RowKeys::named(&record_schema(), sink.key.as_deref().unwrap_or(&["key".to_owned()]))?;
        Ok(SinkPlan { keys, topics, feed: SinkFeed::Records(None), table: TableDescription::default() })
    }

    /// The options of the sink and of its connection, with the current values of their secrets.
    pub fn options_of(&self, sink: &SinkDefinition) -> Result<SinkOptions, SqlError> {
        let Some((name, kind)) = sink.connection.as_ref().zip(self.kind_of(sink)?) else {
            return SinkOptions::from_iter(&sink.options).resolve(&self.policy);
        };

        let kind = ConnectionKind { names: kind.names, options: kind.connection_options() };
        self.views
            .definitions()
            .connection(name)?
            .connection()?
            .options_with(&kind, &sink.options)?
            .resolve(&self.policy)
    }

    /// `None` for a topic of this cluster.
    fn kind_of(&self, sink: &SinkDefinition) -> Result<Option<&'static TargetKind>, SqlError> {
        let kinds = self.kinds.unwrap_or_default();
        let kind = kinds.iter().find(|kind| kind.names.contains(&&*sink.kind));
        if kind.is_none() && sink.written_topic().is_none() {
            let names = Vec::from_iter(kinds.iter().flat_map(|kind| kind.names).copied().chain(["topic", "events"]));
            return Err(SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("\"{}\" is not a kind of target", sink.kind),
            )
            .with_hint(format!("the kinds are {}", names.join(", "))));
        }
        Ok(kind)
    }

    /// Checks the options of a sink, and returns its kind of target and a description of the target of each plan. The
    /// kind is `None` for a topic of this cluster. Fails if the connection of the sink does not allow the target.
    pub fn targets_of(
        &self,
        sink: &SinkDefinition,
        plans: &[SinkPlan],
        options: &SinkOptions,
    ) -> Result<(Option<&'static TargetKind>, Vec<TargetSpec>), SqlError> {
        let kind = self.kind_of(sink)?;
        let own_options = if sink.appends_events() { event_target::OPTIONS } else { topic_target::OPTIONS };
        let mut known = kind.map_or(own_options.to_vec(), |kind| {
            [kind.options, kind.connection_options().as_slice(), &[TAKE_OVER_OPTION, CHECK_OPTION, CONSISTENT_OPTION]]
                .concat()
        });
        known.push(LOAD_OPTION);
        if let Some(name) = options.values().keys().find(|name| !known.contains(&name.as_str())) {
            return Err(SqlError::invalid_parameter(format!("a sink into {} has no option \"{name}\"", sink.kind))
                .with_hint(format!("the options are mode, key, {}", known.join(", "))));
        }

        // The runner reads these, but the statement must report a wrong value.
        options.flag(CONSISTENT_OPTION, false)?;
        options.flag(LOAD_OPTION, true)?;
        CheckSchedule::new(options, plans.len()).map_err(Fault::from)?;

        if sink.appends_events() {
            plans.iter().try_for_each(|plan| event_target::check_columns(sink, plan.keys.schema()))?;
        }

        let options = TargetOptions(options.values().clone());
        // Targets remember which cluster writes to them. With this option, a user lets this cluster replace another.
        let take_over = options.parsed(TAKE_OVER_OPTION).map_err(Fault::from)?.unwrap_or(0);
        let cluster = SinkCluster::new(&self.shard.timelines(), take_over);
        let active_sinks = self.active_sinks();
        let scratch = self.scratch_of(sink);
        let is_new = !self.has_claimed(sink);
        let spec_of = |plan: &SinkPlan| TargetSpec {
            id: sink.id,
            name: sink.first_name().to_owned(),
            is_new,
            mode: if sink.requires_appends() || matches!(plan.feed, SinkFeed::Records(_)) {
                SinkMode::Append
            } else {
                SinkMode::Upsert
            },
            schema: Arc::clone(plan.keys.schema()),
            key: plan.keys.columns().to_vec(),
            is_records: matches!(plan.feed, SinkFeed::Records(None)),
            is_multiset: plan.keys.is_multiset(),
            table: plan.table.clone(),
            json_shapes: self.views.sink_planner().json_shapes(sink, plan),
            options: options.clone(),
            files_directory: self.policy.directory.clone(),
            claimed_elsewhere: None,
            may_use_aws_role: self.policy.may_use_aws_role,
            active_sinks: active_sinks.clone(),
            cluster,
            scratch_directory: scratch.join(super::id_of(plan)),
        };

        let mut specs = Vec::from_iter(plans.iter().map(spec_of));
        if let Some(kind) = kind {
            specs.iter_mut().try_for_each(|spec| self.name_target(sink, kind, spec))?;
            refuse_shared_targets(kind, &specs, &options)?;
        } else if specs.iter().any(|spec| spec.mode == SinkMode::Upsert) {
            self.refuse_topic_without_load(sink)?;
        }
        Ok((kind, specs))
    }

    /// An erasure cleans a topic of upserts by writing all current rows again, which `load = 'false'` forbids. A sink that
    /// already has the option keeps it.
    fn refuse_topic_without_load(&self, sink: &SinkDefinition) -> Result<(), SqlError> {
        let has_option = |stored: Definition| CatalogItem::new(stored).sink().is_ok_and(SinkDefinition::skips_load);
        if !sink.skips_load() || self.committed(sink).is_some_and(has_option) {
            return Ok(());
        }
        let message =
            "a sink of upserts into a topic cannot have load = 'false', because an erasure writes all its rows again";
        Err(SqlError::invalid_parameter(message)
            .with_hint("omit the option, and let the consumers begin at the end of the topic"))
    }

    /// Marks the targets as new that an uncommitted statement adds to `sink`. A dropped sink with the same name can have
    /// written them.
    pub fn mark_added_targets(&self, sink: &SinkDefinition, kind: Option<&TargetKind>, specs: &mut [TargetSpec]) {
        let stored = self.committed(sink).map(CatalogItem::new);
        let Some(old) = stored.as_ref().and_then(|stored| stored.sink().ok()) else { return };
        if (&old.input, &old.options) == (&sink.input, &sink.options) {
            return;
        }

        let names = |sink: &SinkDefinition, spec: &TargetSpec| match kind {
            // A sink without a connection can spell its target in a way that `targets` refuses.
            Some(kind) => (kind.targets)(spec).unwrap_or_else(|_| {
                let naming = kind.location_options.iter().filter(|name| !kind.address_options.contains(name));
                vec![Vec::from_iter(naming.map(|name| spec.options.get(name).unwrap_or_default())).join("\0")]
            }),
            None => Vec::from_iter(sink.written_topic().map(str::to_owned)),
        };
        // A sink with one input keeps its target when it gets another input, and the earlier one may be dropped by now.
        let planned = if old.input.has_several_tables() { old } else { sink };
        let old_specs = self.plans(planned).and_then(|plans| self.targets_of(old, &plans, &self.options_of(old)?));
        let Ok((_, old_specs)) = old_specs else { return };

        let own = BTreeSet::from_iter(old_specs.iter().flat_map(|spec| names(old, spec)));
        for spec in specs {
            spec.is_new |= !names(sink, spec).iter().any(|name| own.contains(name));
        }
    }

    /// Gives one of several tables its own target. Fails if the connection of the sink does not allow the target.
    fn name_target(&self, sink: &SinkDefinition, kind: &TargetKind, spec: &mut TargetSpec) -> Result<(), SqlError> {
        if let Some(table) = &spec.table.name {
            (kind.name_target)(&mut spec.options, &spec.name, table).map_err(Fault::from)?;
        }

        let Some(name) = &sink.connection else { return Ok(()) };
        let definitions = self.views.definitions();
        let connection = definitions.connection(name)?.connection()?;
        (kind.targets)(spec).map_err(Fault::from)?.iter().try_for_each(|target| connection.check_target(target))
    }

    /// Returns the directory for the local files of a sink. These files can contain the keys of rows, so they must not
    /// outlive an erasure. An erasure rebuilds the sink's input, which gives the directory another name. Every member
    /// then removes the old directory as unused.
    pub fn scratch_of(&self, sink: &SinkDefinition) -> PathBuf {
        let suffix =
            daybook_view::erasure::sink_rebuilt_at(&self.views, sink).map(|lsn| format!("-{lsn}")).unwrap_or_default();
        self.scratch.join(format!("{}{suffix}", sink.id))
    }

    /// Whether the sink can have written to a target, for which it must first get an epoch from the log.
    fn has_claimed(&self, sink: &SinkDefinition) -> bool {
        self.committed(sink).is_some_and(|stored| self.shard.sink(stored.name).epoch > 0)
    }

    /// The sink as the log has it. A transaction can have renamed it, or have given it the name of a dropped one, so it is
    /// found by its id.
    fn committed(&self, sink: &SinkDefinition) -> Option<Definition> {
        let id = self.views.definitions().get(&sink.name)?.id;
        self.shard.definitions().by_id(id).map(|stored| Definition::clone(stored))
    }

    fn active_sinks(&self) -> Vec<String> {
        self.views.definitions().sinks().filter(|sink| !sink.paused).map(|sink| sink.first_name().to_owned()).collect()
    }
}

/// Two tables with one target would delete each other's rows.
fn refuse_shared_targets(kind: &TargetKind, specs: &[TargetSpec], given: &TargetOptions) -> Result<(), SqlError> {
    // `name_target` leaves the options of a table unchanged if tables may share a target. That is so for a webhook,
    // whose events name their table.
    let named = specs.iter().filter(|spec| spec.options != *given);

    let mut tables = BTreeMap::new();
    for (name, spec) in named.filter_map(|spec| Some((spec.table.name.as_ref()?, spec))) {
        // Without a connection, a sink can use names that `targets` refuses.
        let targets = (kind.targets)(spec).unwrap_or_else(|_| spec.options.0.values().cloned().collect());
        if let Some(other) = tables.insert(targets, name) {
            return Err(SqlError::invalid_parameter(format!(
                "the tables {other} and {name} would have the same target"
            ))
            .with_hint("keep their schemas apart in the target, or name one of them in exclude_tables"));
        }
    }
    Ok(())
}
