//! Tells the planner what each name in a query means, and checks the right to read it.
//!
//! The planner (`daybook_query`) knows neither the catalog nor the user. It calls the trait [`Names`] for each table,
//! view and function that a query mentions. [`SessionNames`] implements that trait. A query has no other way to get a
//! relation, so this is where reads are authorized. For each name, it does the following:
//!
//! 1. It finds the definition through the search path. Otherwise it tries the system relations.
//! 2. It checks the right to read the definition.
//! 3. It returns a scan for a table or a materialized view, and the stored query for a plain view.
//! 4. It adds the conditions of the row policies (`policies.rs`).
//! 5. It records the input in [`Uses`]. That list later says what to wait for, and which rights to check again.
//!
//! The query of a plain view is planned with a copy of the resolver that has `is_inside_view` set. That copy records
//! the inputs, but does not check the reader's rights, because a view reads with the rights of its owner. For example,
//! if the view `totals` reads the table `pay`, then `SELECT * FROM totals` needs only the right for `totals`. `pay` is
//! recorded in `Uses::view_inputs`, so that errors which could quote its rows are hidden from the reader.
//!
//! A user who may not see a name gets "permission denied" whether or not it exists.
//!
//! A `Readable` is a table, a view or a topic for which a right is needed. `at` is the state that the session shares
//! with its scans, such as the read position and the uncommitted writes. `shared.views` is the runtime that keeps the
//! rows of materialized views and of *stored* tables, which are those with a key. `Uses::replays` records that a scan
//! must decode the records of a topic instead. A definition with `altered == UNCOMMITTED` was changed by the open
//! transaction.

use std::sync::{Arc, Weak};

use datafusion::arrow::datatypes::FieldRef;
use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Expr, Function};
use daybook_auth::Operation;
use daybook_handle::DefinitionKind;
use daybook_query::{
    CreateFunction, Extras, FileCall, Finality, Named, Names, QueryContext, SqlError, StoredQuery, Versions,
    WRITTEN_SCHEMA, WatermarkKey,
};
use daybook_sql_catalog::{CatalogItem, RefreshStatus, SqlCatalog, UNCOMMITTED, has_row_security};
use daybook_table::{Relation, watermark_id};
use daybook_text::{PresentColumn, SYSTEM_SCHEMAS, quoted, sqlstate};
use daybook_value::{EnumName, EnumOrder, EnumType, Locale};
use daybook_view::{TableHandle, ViewHandle};
use parking_lot::Mutex;

use crate::authorize::privileges::readable::Readable;
use crate::authorize::privileges::{INSUFFICIENT_PRIVILEGE, Privileges};
use crate::authorize::row_security::RowAccess;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;
use crate::context::read_at::ReadAt;
use crate::context::settings::Settings;
use crate::context::written_rows::written_relation;
use crate::plan::catalog;
use crate::plan::catalog::cache::{CatalogCache, Catalogs};
use crate::plan::inputs::Uses;
use crate::plan::policies::PolicyContext;
use crate::plan::session_values::SessionParameters;
use crate::resolve::search_path::SearchPath;
use crate::scan::relations::{TopicScan, ViewScan};

/// Resolves names and records which ones were used. Created once per plan.
#[derive(Clone, Debug)]
pub(crate) struct SessionNames {
    pub privileges: Privileges,
    pub shared: Arc<EngineContext>,
    pub definitions: Arc<SqlCatalog>,
    pub at: Arc<ReadAt>,
    pub settings: Arc<Settings>,
    /// Whether the transaction is that of a request without BEGIN.
    pub is_implicit: bool,
    /// Whether materialized views resolve to their queries instead of their stored results.
    pub from_log: bool,
    pub is_inside_view: bool,
    /// Whether the query is a stored one, whose names were resolved when it was created, so that the session's search
    /// path does not apply.
    is_qualified: bool,
    pub policy_context: PolicyContext,
    /// Set for a subscription, in whose whole query the parameters, the user and the settings are constants.
    pub bound_parameters: Option<Arc<[(FieldRef, ScalarValue)]>>,
    /// Set for a shared plan, in whose whole query the user and the settings are parameters.
    pub session_parameters: Option<Arc<SessionParameters>>,
    /// Whether the plan will be cached, so that it must not contain the value of `now()`.
    pub is_cached: bool,
    /// The cache belongs to the session, because its tables can refer to `at`.
    pub catalog_cache: Weak<CatalogCache>,
    uses: Arc<Mutex<Uses>>,
}

impl SessionNames {
    pub fn new(privileges: Privileges, definitions: Arc<SqlCatalog>, at: Arc<ReadAt>, settings: Arc<Settings>) -> Self {
        let shared = Arc::clone(&privileges.shared);
        Self {
            privileges,
            shared,
            definitions,
            at,
            settings,
            is_implicit: false,
            from_log: false,
            is_inside_view: false,
            is_qualified: false,
            policy_context: PolicyContext::default(),
            bound_parameters: None,
            session_parameters: None,
            is_cached: false,
            catalog_cache: Weak::new(),
            uses: Arc::default(),
        }
    }

    /// A resolver that replaces each materialized view by its query, so that the result is computed from the log.
    pub fn rebuilt(self) -> Self {
        Self { from_log: true, ..self }
    }

    /// The same resolver with the current definitions.
    pub fn now(&self) -> Self {
        let definitions = self.at.definitions(&self.shared);
        let names = Self::new(self.privileges.clone(), definitions, Arc::clone(&self.at), Arc::clone(&self.settings));
        Self { catalog_cache: self.catalog_cache.clone(), ..names }
    }

    /// The session's cached catalogs. The plan can be used again only for as long as they are current.
    pub fn catalogs(&self) -> Option<Arc<Catalogs>> {
        let catalogs = self.catalog_cache.upgrade()?.current(&self.shared, &self.definitions);
        self.uses.lock().catalogs.get_or_insert_with(|| Arc::downgrade(&catalogs));
        Some(catalogs)
    }

    /// Whether it resolves the names of the client's own query.
    pub fn is_plain(&self) -> bool {
        !self.is_inside_view && !self.is_qualified
    }

    /// The definitions that the schema `daybook` lists. A query sees the earlier statements of its request, but the changes
    /// of a transaction block appear only after its COMMIT.
    pub fn listed_definitions(&self) -> Arc<SqlCatalog> {
        if self.is_implicit { Arc::clone(&self.definitions) } else { self.shared.definitions() }
    }

    pub fn search_path(&self) -> SearchPath {
        let definitions = Arc::clone(&self.definitions);
        if !self.is_plain() {
            return SearchPath::public(definitions);
        }
        SearchPath::new(&self.settings, definitions)
    }

    pub fn uses(&self) -> Uses {
        self.uses.lock().clone()
    }

    /// A resolver for another plan, which is only inspected and never run. It refuses nothing.
    pub fn unchecked(&self) -> Self {
        let mut names = Self { is_inside_view: true, uses: Arc::default(), ..self.clone() };
        names.policy_context.is_unchecked = true;
        names.inspecting()
    }

    /// The same names for a plan that never runs. It only records which relations have policies for it.
    pub fn inspecting(mut self) -> Self {
        self.policy_context.is_inspected = true;
        self
    }

    /// A resolver for a stored query, whose names do not depend on the session's search path.
    pub fn qualified(&self) -> Self {
        Self { is_qualified: true, ..self.clone() }
    }

    /// The names for the query of a view. Without `has_view_rights`, the user needs the rights for its inputs.
    pub fn with_view_rights(&self, has_view_rights: bool) -> Self {
        Self { is_inside_view: has_view_rights, ..self.qualified() }
    }

    pub fn note(&self, add: impl FnOnce(&mut Uses)) {
        add(&mut self.uses.lock());
    }

    /// What a view with this SELECT reads. Materialized views are planned with their own resolver, which checks nothing, so
    /// this must succeed first.
    pub fn uses_of(self, select: &StoredQuery) -> Result<Uses, SqlError> {
        let names = Arc::new(Self { is_qualified: true, ..self.rebuilt() });
        let extras = Extras { functions: crate::plan::functions::of_session(0, &names), types: None };
        let runtime = names.shared.runtime_of(&names.privileges.identity);
        let context = QueryContext::with_settings(Arc::clone(&names) as _, Default::default(), runtime, extras);
        context.plan_stored(select).map_err(|error| names.record_denial(error))?;
        Ok(names.uses())
    }

    /// Everything that the view `name` is computed from. Nothing for other names. An open transaction does not affect the
    /// view that is running, so its definitions are ignored.
    pub fn inputs_of(&self, name: &str) -> Result<Vec<Readable>, SqlError> {
        let committed = Self { definitions: self.shared.definitions(), ..self.unchecked() };
        match committed.definitions.get(name).and_then(|view| Some(view.view().ok()?.select.clone())) {
            Some(select) => {
                let own = committed.definitions.get(name).filter(|view| has_row_security(view));
                let own = own.map(|view| Readable::AllRows { name: view.name.clone(), allows_history: false });
                Ok(committed.uses_of(&select)?.view_inputs.into_iter().chain(own).collect())
            }
            None => Ok(vec![]),
        }
    }

    /// Whether the user may read the reason why `view` is *stalled* (cannot continue), which can quote a value from its
    /// inputs.
    pub fn sees_stall_reason(&self, view: &ViewHandle) -> bool {
        let privileges = self.privileges.committed();
        let reads_all = |inputs: Vec<Readable>| !inputs.is_empty() && privileges.first_denied(&inputs).is_none();
        // Checked last: if the view was replaced meanwhile, these were the inputs of its successor.
        let is_current = || self.shared.views.view(&view.name()).is_some_and(|current| current.is_same(view));

        self.privileges.identity.is_administrator()
            || (self.inputs_of(&view.name()).is_ok_and(reads_all) && is_current())
    }

    /// Records the last denied read if `error` is a denial, and returns the error for the client. The planner also
    /// looks up the names of WITH clauses and ignores those errors. A denial is therefore recorded only when planning
    /// has failed because of it.
    pub fn record_denial(&self, error: SqlError) -> SqlError {
        match self.uses().last_denied {
            Some(readable) if error.sqlstate == INSUFFICIENT_PRIVILEGE => self.privileges.deny_read(&readable),
            _ => error,
        }
    }

    fn check(&self, operation: Operation, readable: &Readable) -> Result<(), SqlError> {
        if self.is_inside_view || self.privileges.allows(operation, readable) {
            return Ok(());
        }
        self.uses.lock().last_denied = Some(readable.clone());
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied"))
    }

    fn read(&self, readable: Readable) -> Result<(), SqlError> {
        self.check(Operation::Read, &readable)?;
        let mut uses = self.uses.lock();
        let list = if self.is_inside_view { &mut uses.view_inputs } else { &mut uses.reads };
        if !list.contains(&readable) {
            list.push(readable);
        }
        Ok(())
    }

    /// The answer for a name that does not exist: `None` if the user could see such a relation, and otherwise a denial.
    fn missing(&self, name: &str) -> Result<Option<Named>, SqlError> {
        self.check(Operation::Describe, &Readable::View(name.to_owned())).map(|()| None)
    }

    /// Resolves a table or a view for a query, and checks the right to read it. It does not apply row policies.
    pub fn defined(&self, definition: &CatalogItem) -> Result<Named, SqlError> {
        let readable = self.privileges.readable(definition);
        // `DELETE FROM t` needs no right to read `t`. Its table is then recorded like the input of a view.
        if crate::context::written_rows::is_blind_target(&self.at, &definition.name) {
            Self { is_inside_view: true, ..self.clone() }.read(readable.clone())?;
        } else {
            self.read(readable.clone())?;
        }

        // The open transaction can have renamed a materialized view, or have created one that is not computed yet.
        // `changed` is the running view that belongs to this definition. Without one, its query runs in its place.
        let is_changed = definition.altered == UNCOMMITTED;
        let is_renamed = || self.shared.definitions().get(&definition.name).is_none_or(|own| own.id != definition.id);
        let changed = (is_changed || is_renamed()).then(|| self.shared.views.view_of(definition)).flatten();

        let mut uses = self.uses.lock();
        uses.add_definition(&definition.name);
        match definition.kind {
            DefinitionKind::Schema | DefinitionKind::Function | DefinitionKind::Connection | DefinitionKind::Policy => {
                Err(SqlError::unknown_relation(&definition.name))
            }
            DefinitionKind::Sink => Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is a sink, not a table", definition.name),
            )),
            DefinitionKind::Source => {
                let name = &definition.name;
                Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a source, not a table"))
                    .with_hint(format!(
                        "define a table for it, as in CREATE TABLE orders FROM SOURCE {name} TABLE public.orders"
                    )))
            }
            DefinitionKind::Table => {
                uses.topics = true;
                drop(uses);
                self.refuse_unpopulated(definition)?;
                let relation = Arc::clone(definition.relation()?);
                let stored = self.shared.views.table(definition);
                self.uses.lock().tables.extend(stored.clone());
                Ok(Named::Table(self.topic_scan(relation, stored, &readable, has_row_security(definition))))
            }
            DefinitionKind::View => {
                self.definitions.check_names(definition)?;
                Ok(Named::View { select: definition.view()?.select.clone() })
            }
            DefinitionKind::MaterializedView if self.from_log || is_changed && changed.is_none() => {
                Ok(Named::View { select: definition.view()?.select.clone() })
            }
            DefinitionKind::MaterializedView => {
                let Some(view) = changed.or_else(|| self.shared.views.view(&definition.name)) else {
                    return Err(SqlError::new(
                        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                        format!("view \"{}\" is being started", definition.name),
                    )
                    .with_hint("try again in a moment; daybook.views shows its state"));
                };
                // A view that was not planned has no columns. Its reason helps more than an unknown column would.
                if view.schema().fields().is_empty()
                    && let daybook_view::ViewState::Stalled { reason } = view.status().state
                {
                    let stalled = daybook_view::SnapshotError::Stalled { view: definition.name.clone(), reason };
                    return Err(self.privileges.redact(crate::scan::scan_error::snapshot_error(&stalled), &[]));
                }

                if !uses.views.iter().any(|(name, _)| *name == definition.name) {
                    uses.views.push((definition.name.clone(), view.clone()));
                }
                let reports_size =
                    !has_row_security(definition) && self.privileges.allows(Operation::Describe, &readable);
                let scan = ViewScan { view, reports_size, at: Arc::clone(&self.at) };
                Ok(Named::Table(Arc::new(scan)))
            }
        }
    }

    /// Fails for a view with the option `refresh`, which is stored as a table, if it was created `WITH NO DATA`, until
    /// its first refresh.
    fn refuse_unpopulated(&self, view: &CatalogItem) -> Result<(), SqlError> {
        let Some(result) = view.result_table().filter(|_| !self.policy_context.is_inspected) else { return Ok(()) };
        let is_written = self.at.writes.lock().as_ref().is_some_and(|writes| writes.has_topic(&result.topic));
        if is_written || RefreshStatus::of(view, &self.shared.shard).refreshed.is_some() {
            return Ok(());
        }

        let message = format!("materialized view \"{}\" has not been populated", view.name);
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("wait for its first refresh, or run REFRESH MATERIALIZED VIEW"))
    }

    fn topic_scan(
        &self,
        relation: Arc<Relation>,
        stored: Option<TableHandle>,
        readable: &Readable,
        hides_size: bool,
    ) -> Arc<dyn TableProvider> {
        self.uses.lock().replays |= stored.is_none();
        let reports_size = !hides_size && self.privileges.allows(Operation::Describe, readable);
        let lookup = crate::scan::table_lookup::TableLookup::of(&relation, stored.clone(), &self.shared, &self.at);
        Arc::new(TopicScan {
            relation,
            reports_size,
            lookup,
            stored,
            needed: Default::default(),
            is_in_order: false,
            chunks: self.shared.views.log_chunks().clone(),
            shard: self.shared.shard.clone(),
            at: Arc::clone(&self.at),
        })
    }

    /// A relation of a system schema, with the name of that schema.
    pub fn system(&self, schema: Option<&str>, name: &str) -> Result<Option<(String, Named)>, SqlError> {
        let schemas = match schema {
            Some(schema) => vec![schema.to_owned()],
            None if name.starts_with("pg_") => vec!["pg_catalog".to_owned()],
            None => self.search_path().schemas,
        };

        for schema in schemas {
            if let Some(found) = catalog::table(self, &schema, name)? {
                self.uses.lock().system = true;
                return Ok(Some((schema, found)));
            }
        }
        Ok(None)
    }

    fn topic_function(&self, relation: Relation, readable: &Readable) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.read(readable.clone())?;
        relation
            .topics(&self.shared.shard.catalog())
            .map_err(|error| SqlError::new(sqlstate::UNDEFINED_TABLE, error.to_string()))?;

        self.note_past_input();
        self.uses.lock().topics = true;
        Ok(self.topic_scan(Arc::new(relation), None, readable, false))
    }
}

impl Names for SessionNames {
    fn relation(&self, schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        // This internal schema has the rows of the running write, for `RETURNING` and for the checks of policies.
        if schema == Some(WRITTEN_SCHEMA) {
            return match written_relation(&self.at, name) {
                Some(rows) => Ok(Some(Named::Table(rows))),
                None => self.written_with_policies(name),
            };
        }

        let is_system = schema.map_or(name.starts_with("pg_"), |schema| SYSTEM_SCHEMAS.contains(&schema));
        let stored = self.search_path().resolve(schema, name);
        if let Some(definition) = self.definitions.get(&stored).filter(|found| !is_system && !is_internal(found)) {
            let rows = self.defined(definition)?;
            return self.with_policies(rows, definition, RowAccess::READ, &|names| Arc::new(names)).map(Some);
        }

        match self.system(schema, name)? {
            None if !is_system => self.missing(&stored),
            None => Ok(None),
            Some((schema, named)) => {
                self.uses.lock().daybook_relations.extend((schema == "daybook").then(|| name.to_owned()));
                Ok(Some(named))
            }
        }
    }

    fn table_columns(&self, name: &str) -> Option<Vec<PresentColumn>> {
        self.definitions.table_columns(name)
    }

    fn enums_named(&self, name: &str) -> Vec<EnumType> {
        self.definitions.enums_named(name).into_iter().map(|order| order.kind.without_ranks()).collect()
    }

    fn enum_order(&self, name: &EnumName) -> Option<EnumOrder> {
        self.definitions.enum_order(name)
    }

    fn default_locale(&self, table: &dyn TableProvider) -> Option<Locale> {
        if let Some(scan) = table.downcast_ref::<ViewScan>() {
            return self.definitions.default_locale(&scan.view.name());
        }
        let Relation::Table { definition, .. } = &*table.downcast_ref::<TopicScan>()?.relation else { return None };
        self.definitions.default_locale(&definition.name)
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        let readable = topic.map_or(Readable::AllEvents, |topic| Readable::Topic(topic.to_owned()));
        self.topic_function(Relation::events(topic), &readable)
    }

    fn records(&self, topic: &str) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.topic_function(Relation::records(topic)?, &Readable::Topic(topic.to_owned()))
    }

    fn files(&self, call: &FileCall) -> Result<Arc<dyn TableProvider>, SqlError> {
        // A stored query would read the files later, and with the rights of other users.
        if self.is_inside_view || self.is_qualified || self.policy_context.is_inspected {
            return Err(call.misplaced());
        }
        self.uses.lock().files = true;
        self.at.files.table(call, &self.privileges, self.settings.time_zone())
    }

    fn versions(&self, table: &dyn TableProvider) -> Option<Versions> {
        let scan = table.downcast_ref::<TopicScan>()?;
        let (relation, key) = scan.relation.versions()?;
        self.uses.lock().replays = true;
        Some(Versions {
            changes: Arc::new(TopicScan { relation: Arc::new(relation), lookup: None, stored: None, ..scan.clone() }),
            key,
        })
    }

    fn function(&self, schema: Option<&str>, name: &str) -> Result<Option<Arc<CreateFunction>>, SqlError> {
        let found = self.definitions.get(&self.search_path().resolve_function(schema, name));
        let Some(function) = found.filter(|found| found.kind == DefinitionKind::Function) else { return Ok(None) };
        self.read(Readable::View(function.name.clone()))?;

        self.uses.lock().add_definition(&function.name);
        function.function().cloned().map(Some)
    }

    fn row_versions(&self, name: &str, table: &dyn TableProvider) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.uses.lock().row_versions = true;
        Ok(Arc::new(crate::scan::row_versions::VersionScan::of(name, table, &self.definitions)?))
    }

    fn late_rows(&self, table: &dyn TableProvider) -> Option<Arc<dyn TableProvider>> {
        let scan = table.downcast_ref::<TopicScan>()?;
        self.uses.lock().replays = true;
        Some(Arc::new(TopicScan {
            relation: Arc::new(scan.relation.late_rows()?),
            lookup: None,
            stored: None,
            ..scan.clone()
        }))
    }

    fn finality(&self, table: &dyn TableProvider) -> Option<Finality> {
        match table.downcast_ref::<ViewScan>() {
            Some(scan) => self.shared.views.finality(&scan.view),
            None => Some(table.downcast_ref::<TopicScan>()?.relation.finality()),
        }
    }

    fn watermark_us(&self, key: &WatermarkKey) -> Result<Option<i64>, SqlError> {
        let Some(id) = watermark_id(key, &self.shared.shard.catalog()) else { return Ok(None) };
        let lsn = self.at.lsn();
        match self.shared.shard.watermark_at(id, lsn) {
            (time_us, true) => Ok(time_us),
            _ => Err(SqlError::invalid_parameter(format!("the watermarks as of LSN {lsn} are no longer available"))
                .with_hint("replace EMIT ON WINDOW CLOSE with a condition on window_end")),
        }
    }

    fn inside_view(&self) -> Option<Arc<dyn Names>> {
        Some(Arc::new(Self { is_inside_view: true, ..self.clone() }))
    }

    fn inside_relation(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn Names>> {
        Some(Arc::new(self.inside(self.definitions.get(&self.search_path().resolve(schema, name))?)))
    }

    fn needs_barrier(&self) -> bool {
        // The reader has not written the conditions of policies.
        if self.policy_context.is_in_policy() {
            return false;
        }

        let inputs = self.uses.lock().view_inputs.clone();
        let needs_barrier = self.privileges.first_denied(&inputs).is_some();
        if !needs_barrier {
            self.uses.lock().open_inputs = inputs;
        }
        needs_barrier
    }

    fn constant(&self, call: &Function) -> Result<Option<Expr>, SqlError> {
        self.session_constant(call)
    }

    fn parameters(&self) -> &[(FieldRef, ScalarValue)] {
        self.bound_parameters.as_deref().unwrap_or_default()
    }

    /// Only administrators get this hint, because altering a source requires that role.
    fn hint_for_missing(&self, schema: Option<&str>, name: &str) -> Option<String> {
        let control = self.shared.sources.as_ref().filter(|_| self.privileges.identity.is_administrator())?;
        let schemas = schema.map_or_else(|| self.search_path().schemas, |schema| vec![schema.to_owned()]);
        let (source, table) = self.definitions.of_kind(DefinitionKind::Source).find_map(|source| {
            let mut tables = control.status(&source.name)?.tables.into_iter();
            let table = tables.find(|table| table.name.table == name && schemas.contains(&table.name.schema))?;
            Some((source.name.clone(), table))
        })?;

        let existing = self
            .definitions
            .of_kind(DefinitionKind::Table)
            .find(|found| found.captured().is_some_and(|captured| captured.topic == table.topic));
        Some(match existing {
            Some(found) => format!("{} is captured as the table \"{}\"", table.name, found.name),
            None => format!(
                "{} is captured, but has no SQL table yet; run ALTER SOURCE {} CREATE TABLES",
                table.name,
                quoted(&source)
            ),
        })
    }

    fn known(&self) -> Vec<String> {
        self.definitions
            .all()
            .filter(|definition| self.privileges.sees(definition) && !is_internal(definition))
            .map(|definition| definition.name.clone())
            .collect()
    }
}
