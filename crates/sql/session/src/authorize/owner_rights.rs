//! Stops a view, a sink or another definition whose owner has lost a right that it needs.
//!
//! A definition reads its inputs with the rights of its owner, long after it was created. Suppose that Eve creates the
//! view `totals` over the table `pay`, and later loses `SELECT` on `pay`. Without this check, she could still read the
//! salaries through her view.
//!
//! The missing right is called a *loss*, and the definition has then *stopped*. An owner needs the rights only for what
//! the definition itself names (`missing.rs`). But a definition also stops if one of its inputs has stopped, so a view
//! over `totals` stops too.
//!
//! A stopped materialized view is still maintained, so that it can continue as soon as the right is granted again. Only
//! reading it fails. Therefore every plan, subscription and sink asks here before it returns rows. The answers are
//! cached for all sessions, until a definition, a right or a topic changes.
//!
//! Invariant: a caller asks after it has chosen the position of its rows. Rights change in the order of the log, so the
//! answer then includes every revocation before those rows.
//!
//! The types are defined in `context/owner_cache.rs`. `OwnerRights` is the cache. It keeps one `Answers`, which belongs
//! to one version of the committed `definitions`, the `access` rules and the `topics`, and has the result for each
//! examined definition in `by_id`. A `Loss` has the `definition` whose owner lacks a `right`. `Privileges` (in
//! `privileges.rs`) checks the rights of one user, and `sees` says whether that user may know of a definition.
//! `altered` is the LSN of a definition's last change, or `UNCOMMITTED` if an open transaction has made it.

pub(crate) mod changed_inputs;
mod inputs;
mod missing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_auth::{Access, Identity};
use daybook_connector_statements::sink::SinkInput;
use daybook_handle::{Definition, DefinitionId, DefinitionKind, Definitions};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED, shown_kind};
use daybook_view::{LimitedOwner, OwnerCheck, OwnerVerdict};
use parking_lot::Mutex;

use crate::authorize::privileges::{Basis, INSUFFICIENT_PRIVILEGE, Privileges};
use crate::context::engine_context::EngineContext;
use crate::context::owner_cache::{Answers, Loss, OwnerRights};

const REMEDY: &str = "grant that right, or choose another owner with ALTER … OWNER TO";

/// Makes the check of owners' rights for the process that runs the sources. The returned function gives the reason and
/// the remedy if a source must stop.
pub fn source_loss(access: Access) -> impl Fn(&Definition, &Definitions) -> Option<(String, String)> + Send + Sync {
    move |source, definitions| {
        let right = missing::for_connector(&access.owner_of(source), source, definitions)?;
        Some((lacking(source, &right), REMEDY.to_owned()))
    }
}

impl OwnerRights {
    fn answers(&self, shared: &EngineContext) -> Arc<Answers> {
        let definitions = shared.definitions();
        let access = shared.access.state();
        let topics = shared.shard.catalog();
        let is_current = |known: &&Arc<Answers>| {
            Arc::ptr_eq(&known.definitions, &definitions)
                && Arc::ptr_eq(&known.access, &access)
                && Arc::ptr_eq(&known.topics, &topics)
        };

        let mut known = self.known.lock();
        if let Some(current) = known.as_ref().filter(is_current) {
            return Arc::clone(current);
        }
        Arc::clone(known.insert(Arc::new(Answers {
            definitions,
            access,
            topics,
            by_id: Mutex::default(),
            verdicts: Mutex::default(),
        })))
    }
}

impl OwnerCheck for OwnerRights {
    fn verdict(&self, id: DefinitionId) -> OwnerVerdict {
        let Some(shared) = self.shared.upgrade() else { return OwnerVerdict::Unknown };
        let answers = self.answers(&shared);
        let Some(definition) = answers.by_id(id) else { return OwnerVerdict::Unknown };

        let Some(loss) = answers.loss(&shared, definition) else { return OwnerVerdict::Allowed };
        if let Some(known) = answers.verdicts.lock().get(&id) {
            return known.clone();
        }

        let verdict = answers.verdict_of_tables(&shared, definition);
        let verdict = verdict.unwrap_or_else(|| OwnerVerdict::Stopped(with_remedy(&loss, definition)));
        answers.verdicts.lock().insert(id, verdict.clone());
        verdict
    }

    fn limited_owner(&self, id: DefinitionId) -> LimitedOwner {
        let shared = self.shared.upgrade()?;
        let answers = self.answers(&shared);
        let definition = answers.by_id(id)?;
        let owner = definition.owner.as_deref()?;
        (!shared.access.owner_of(definition).is_administrator()).then(|| owner.into())
    }
}

impl Answers {
    /// For a sink of a schema or a source, to which any user with the right can add a table. A loss that concerns
    /// one table must not let that user stop the others. `None` for all other definitions.
    fn verdict_of_tables(&self, shared: &Arc<EngineContext>, item: &Arc<CatalogItem>) -> Option<OwnerVerdict> {
        let all = &self.definitions;
        let sink = (item.kind == DefinitionKind::Sink).then(|| item.sink().ok())??;
        if !matches!(sink.input, SinkInput::Schema(_) | SinkInput::Source(_)) {
            return None;
        }

        let owner = as_owner(shared, shared.access.owner_of(item), all);
        let own = |right: String| Arc::new(Loss { definition: Arc::clone(item), right });
        let of_inputs = || item.uses.iter().find_map(|used| self.loss(shared, all.get(used)?));
        if let Some(loss) = missing::for_sink_itself(&owner, item, sink, all).map(own).or_else(of_inputs) {
            return Some(OwnerVerdict::Stopped(with_remedy(&loss, item)));
        }

        let denied = all.tables_of_sink(sink).into_iter().filter_map(|table| {
            let loss = missing::for_sink_table(&owner, sink, &table, all).map(own);
            let loss = loss.or_else(|| self.loss(shared, &table))?;
            Some((all.name_in_sink(sink, &table), with_remedy(&loss, item)))
        });
        let denied = BTreeMap::from_iter(denied);
        (!denied.is_empty()).then(|| OwnerVerdict::WithoutTables(Arc::new(denied)))
    }

    /// The loss that stops `definition`: its own, or else that of one of its inputs. Views can be nested deeply, so
    /// this uses a stack instead of recursion. No lock is held while a definition is examined.
    fn loss(&self, shared: &Arc<EngineContext>, definition: &Arc<CatalogItem>) -> Option<Arc<Loss>> {
        let known = |each: &CatalogItem| self.by_id.lock().get(&each.id).cloned();
        if let Some(answer) = known(definition) {
            return answer;
        }

        // A definition is taken from the stack twice: first to add its inputs, and then, with `true`, when their
        // answers are known.
        let mut ahead = vec![(definition, false)];
        while let Some((each, has_inputs)) = ahead.pop() {
            if known(each).is_some() {
                continue;
            }

            let mut inputs = self.definitions.inputs_of(each);
            if has_inputs {
                let loss = own_loss(shared, each, &self.definitions).or_else(|| inputs.find_map(|input| known(input)?));
                self.by_id.lock().insert(each.id, loss);
            } else {
                ahead.push((each, true));
                ahead.extend(inputs.map(|input| (input, false)));
            }
        }
        known(definition).expect("the definition is the last to be examined")
    }

    /// Like [`Self::loss`], for a definition in `all`, the catalog of the session of `reader`. That definition can be
    /// temporary, or newer or older than the one in the log.
    fn loss_in(&self, reader: &Privileges, definition: &Arc<CatalogItem>, all: &Arc<SqlCatalog>) -> Option<Arc<Loss>> {
        let shared = &reader.shared;
        if Arc::ptr_eq(all, &self.definitions) {
            return self.loss(shared, definition);
        }

        let mut ahead = vec![definition];
        let mut seen = BTreeSet::from([&definition.name]);
        while let Some(each) = ahead.pop() {
            // `same` is this version of the definition in the committed catalog, whose cached answer also covers its
            // inputs. A materialized view that the transaction has not changed is read by its name. So it can return
            // the rows of a later definition, `by_name`, which must not have stopped either.
            let is_read_by_name = each.kind == DefinitionKind::MaterializedView && each.altered != UNCOMMITTED;
            let by_name = self.definitions.get(&each.name).filter(|_| is_read_by_name);
            let same = self.by_id(each.id).filter(|found| found.altered == each.altered);
            if let Some(loss) = same.into_iter().chain(by_name).find_map(|found| self.loss(shared, found)) {
                return Some(loss);
            }
            if same.is_some() {
                continue;
            }

            // The grants in `all` can have been revoked since. `reader.of` looks them up as the session does, which
            // takes later changes of other sessions into account.
            let owner = (!daybook_text::is_temporary(&each.name)).then(|| reader.of(shared.access.owner_of(each)));
            if let Some(right) = owner.and_then(|owner| missing::for_definition(&owner, each, all)) {
                return Some(Arc::new(Loss { definition: Arc::clone(each), right }));
            }
            ahead.extend(all.inputs_of(each).filter(|input| seen.insert(&input.name)));
        }
        None
    }

    fn by_id(&self, id: DefinitionId) -> Option<&Arc<CatalogItem>> {
        self.definitions.get(&self.definitions.by_id(id)?.name)
    }
}

/// What the owner of `definition` lacks, whether or not its inputs have stopped.
pub(crate) fn own_loss(
    shared: &Arc<EngineContext>,
    definition: &Arc<CatalogItem>,
    all: &Arc<SqlCatalog>,
) -> Option<Arc<Loss>> {
    // A temporary object runs only in its session, with the rights of each statement.
    if daybook_text::is_temporary(&definition.name) {
        return None;
    }
    let right = missing_right(shared, shared.access.owner_of(definition), definition, all)?;
    Some(Arc::new(Loss { definition: Arc::clone(definition), right }))
}

/// A right that `identity` would lack as the owner of `definition`.
pub(crate) fn missing_right(
    shared: &Arc<EngineContext>,
    identity: Identity,
    definition: &CatalogItem,
    all: &Arc<SqlCatalog>,
) -> Option<String> {
    missing::for_definition(&as_owner(shared, identity, all), definition, all)
}

/// With `Basis::Stored`, owners and grants are looked up in `all`, and no USAGE on a schema is needed.
fn as_owner(shared: &Arc<EngineContext>, identity: Identity, all: &Arc<SqlCatalog>) -> Privileges {
    Privileges::new(identity, Arc::clone(shared)).with_basis(Basis::Stored(Arc::clone(all)))
}

fn with_remedy(loss: &Loss, stopped: &Definition) -> String {
    format!("{}; {REMEDY}", loss.reason(stopped, false))
}

impl Loss {
    /// Why `stopped` has stopped. If the cause is in one of its inputs, the reader may not be allowed to see that.
    pub fn reason(&self, stopped: &Definition, shows_input: bool) -> String {
        let cause = &self.definition;
        let reason = lacking(&self.definition, &self.right);
        if cause.name == stopped.name {
            reason
        } else if shows_input {
            format!("it depends on {}, which has stopped: {reason}", described(cause))
        } else {
            "the owner of one of its inputs has lost a right, which a query of that input names".to_owned()
        }
    }
}

impl Privileges {
    /// If `definition` has stopped, the reason and the remedy for this user.
    pub fn stop_reason(&self, definition: &Arc<CatalogItem>, all: &Arc<SqlCatalog>) -> Option<String> {
        let loss = self.shared.owner_rights.answers(&self.shared).loss_in(self, definition, all)?;
        Some(format!("{}; {REMEDY}", loss.reason(definition, self.sees(&loss.definition))))
    }

    /// Fails if one of the definitions has stopped. Each view must come before its inputs, so that the error names only
    /// what the statement names.
    pub fn refuse_stopped(&self, names: &[String], all: &Arc<SqlCatalog>) -> Result<(), SqlError> {
        if names.is_empty() {
            return Ok(());
        }

        let answers = self.shared.owner_rights.answers(&self.shared);
        for definition in names.iter().filter_map(|name| all.get(name)) {
            if let Some(loss) = answers.loss_in(self, definition, all) {
                let reason = loss.reason(definition, self.sees(&loss.definition));
                let message = if definition.kind == DefinitionKind::Policy && !self.sees(definition) {
                    "permission denied: a row policy within a view has stopped, because an owner has lost a right"
                        .to_owned()
                } else {
                    format!("permission denied: {} has stopped: {reason}", described(definition))
                };
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint(REMEDY));
            }
        }
        Ok(())
    }
}

/// The kind and the name, for a message.
pub(crate) fn described(definition: &Definition) -> String {
    format!("{} \"{}\"", shown_kind(definition), definition.shown_name())
}

fn lacking(definition: &Definition, right: &str) -> String {
    let unnamed = if definition.kind == DefinitionKind::Policy { "the owner of its relation" } else { "it" };
    let owner = definition.owner.as_ref().map_or_else(|| unnamed.to_owned(), |owner| format!("its owner \"{owner}\""));
    format!("{owner} does not have {right}")
}
