//! The HTTP routes of `daybook erase`, and the same steps for the records that the statement `ERASE` has found.
//!
//! An *erasure* removes records, or fields of them, from everywhere that the server has a copy. A request first becomes
//! a `Plan`, by a search of the topic. The SQL process then checks the plan against tables, views and sinks, and it is
//! committed to the log. Each *place* with a copy, such as a shard, a view or the bucket, then cleans itself and
//! reports its state.
//!
//! A *selector* is a key, a header, a tag or an offset that chooses the records. It identifies a person, so it appears
//! only in the body of a request: never in a path, an answer, an error or the audit topic.
//!
//! A `Plan` has the erasure with one *rule* for each affected topic, of which the first is the requested one, and what
//! the search has `found` in each. The *SQL process* is the child process that runs tables, views and sinks. A *stored
//! table* keeps its current rows apart from its topic. A row is *captured* if a *source* copies it from a database.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use daybook_auth::Resource;
use daybook_connector_statements::source::DatabaseSource;
use daybook_handle::{Erasure, LocationState, Selector, ShardHandle};
use daybook_listen::route::{Client, Json, Page, Paging, Path, Permission, Problem, Route, Routes, State, detached};
use daybook_session::{ErasedRecords, RecordsToErase, SqlError};
use daybook_types::{Offset, PartitionIndex};
use daybook_upkeep::erasure::{EraseError, Plan, Request, SELECTORS_MAX, SearchResult};
use daybook_view::erasure::{ErasureRequest, SelectedRecords};
use daybook_view::{SqlCatalog, ViewStates};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::connector_settings::source_kinds;
use crate::restored_erasures::ExportedErasures;
use crate::sql_process::SqlProcess;

#[derive(Clone)]
pub(crate) struct ErasureApi {
    pub shard: ShardHandle,
    pub sql: SqlProcess,
    pub cluster_id: String,
}

/// What a request says besides its records.
struct Choices {
    rebuild: Vec<String>,
    keep: Vec<String>,
    now: bool,
    assume_deleted: bool,
    dry_run: bool,
}

/// A record is erased if it matches any key, header, tag or offset.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EraseRequest {
    pub topic: String,
    /// In an event topic, a key is the name of a stream.
    #[serde(default)]
    pub keys: Vec<String>,
    #[serde(default)]
    pub keys_base64: Vec<String>,
    #[serde(default)]
    pub headers: Vec<HeaderSelector>,
    #[serde(default)]
    pub tags: Vec<String>,
    #[serde(default)]
    pub offsets: Vec<OffsetSelector>,
    /// JSON fields that become null, such as `$.name`. Without any, the records are removed.
    #[serde(default)]
    pub fields: Vec<String>,
    /// Views that are built again although a part of their input is gone.
    #[serde(default)]
    pub rebuild: Vec<String>,
    /// Views that keep their state, including the erased data.
    #[serde(default)]
    pub keep: Vec<String>,
    /// Deletes the earlier restore points in the bucket as soon as a clean one exists.
    #[serde(default)]
    pub now: bool,
    /// States that the database no longer has the data, although its source has the option `skip` for such changes.
    #[serde(default)]
    pub assume_deleted: bool,
    /// Only counts and checks.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderSelector {
    pub name: String,
    pub value: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OffsetSelector {
    pub partition: i32,
    pub offset: i64,
}

#[derive(Deserialize, Serialize, ToSchema)]
pub struct EraseAnswer {
    /// The topic, and the dead-letter topics that have copies.
    pub found: Vec<MatchingRecords>,
    /// What happens to views and sinks.
    pub effects: Vec<String>,
    /// Includes each place that will keep erased data because it was copied there, or because it is a key.
    pub warnings: Vec<String>,
    /// Null after a dry run.
    pub erasure: Option<ErasureReport>,
}

#[derive(Deserialize, Serialize, ToSchema)]
pub struct MatchingRecords {
    pub topic: String,
    pub records: u64,
    /// The tombstones that the erasure writes.
    pub tombstones: u64,
}

#[derive(Deserialize, Serialize, ToSchema)]
pub struct ErasureReport {
    /// Names the erasure.
    pub lsn: u64,
    pub time_ms: i64,
    pub user: String,
    pub topic: String,
    pub fields: Vec<String>,
    /// `waiting`, `data remains`, `key remains` or `complete`.
    pub state: String,
    /// No place is waiting.
    pub finished: bool,
    /// Every place is clean.
    pub complete: bool,
    /// The places that can keep more than a key although the server knows them. `places` has the reasons.
    pub remains: Vec<String>,
    /// The latest `expires_ms` of the places in which a key remains. Null if there is none, or if one does not expire.
    pub keys_expire_ms: Option<i64>,
    pub places: Vec<ErasurePlaceReport>,
}

#[derive(Deserialize, Serialize, ToSchema)]
pub struct ErasurePlaceReport {
    pub place: String,
    pub node: Option<u32>,
    /// `done`, `waiting`, `key remains` or `out of reach`.
    pub state: String,
    pub reason: String,
    /// For a key in a tombstone, the time from which compaction or retention removes it.
    pub expires_ms: Option<i64>,
}

impl ErasureApi {
    pub fn routes(self) -> Routes {
        let admin = Permission::Administrator;
        Routes::group("Erasure", self)
            .add(Route::post("/erasures", "Erase records, or fields of them", admin), erase)
            .add(Route::get("/erasures", "List erasures, newest first", admin), list)
            .add(Route::get("/erasures/{lsn}", "Get the state of an erasure in each place", admin), show)
            .add(
                Route::post("/erasures/export", "Export the erasures for a restore", admin).audited("export_erasures"),
                export,
            )
            .finish()
    }

    /// If the topic belongs to a table that SQL writes, replaces the column names in `request` by the names of their
    /// fields in the records. The user knows only the columns, and the two names can differ.
    fn translate_columns(&self, request: &mut Request) {
        let definitions = SqlCatalog::new(self.shard.definitions());
        let table = definitions.tables().find(|table| table.own_topic.is_some() && table.topic == request.topic);
        let Some(table) = table else { return };

        let with_field = |at: usize| Some((table.columns[at].name.as_str(), table.columns[at].field_name()?));
        request.translate_keys(&Vec::from_iter(table.primary_key.iter().copied().filter_map(with_field)));

        let dropped = table.dropped_fields.iter().map(|field| (field.as_str(), field.as_str()));
        request.translate_fields(&Vec::from_iter((0..table.columns.len()).filter_map(with_field).chain(dropped)));
    }

    /// Finds all records of the rows that have the keys of `request`, which must be its first selectors.
    async fn search_keys(&self, request: &Request) -> Result<SearchResult, Problem> {
        let key = |selector: &Selector| if let Selector::Key(key) = selector { Some(key.clone()) } else { None };
        let keys = Vec::from_iter(request.selectors.iter().map_while(key));
        // The plan refuses too many.
        if keys.is_empty() || keys.len() > SELECTORS_MAX {
            return Ok(SearchResult::default());
        }

        self.catch_up().await?;
        let found = self.sql.search_keys(request.topic.clone(), keys).await.map_err(Problem::unavailable)?;
        if let Some(at) = found.ambiguous_key {
            return Err(Problem::change_refused(format!(
                "key number {} is only one of several fields in the keys of some records; name its field, as in {{\"id\":7}}",
                at + 1
            )));
        }
        Ok(search_result(found))
    }

    async fn erase(&self, user: &str, request: EraseRequest) -> Result<EraseAnswer, Problem> {
        let selectors = request.selectors()?;
        let EraseRequest { topic, fields, rebuild, keep, now, assume_deleted, dry_run, .. } = request;
        let mut request = Request { topic, selectors, fields, ..Request::default() };
        self.translate_columns(&mut request);
        request.search = self.search_keys(&request).await?;
        let plan = daybook_upkeep::erasure::plan(&self.shard, request).await.map_err(problem)?;
        self.carry_out(user, plan, Choices { rebuild, keep, now, assume_deleted, dry_run }).await
    }

    /// Erases the records that the statement `ERASE` has found. Its session has checked the rights, and writes the audit record.
    pub async fn erase_found(&self, found: RecordsToErase) -> Result<ErasedRecords, SqlError> {
        let RecordsToErase { user, topic, topic_id, found, rebuild, keep, now, assume_deleted, dry_run } = found;
        let request = Request { topic, search: search_result(found), ..Request::default() };

        let erased = async {
            let plan = daybook_upkeep::erasure::plan(&self.shard, request).await.map_err(problem)?;
            if !plan.erasure.concerns(topic_id) {
                return Err(Problem::change_refused("the table was replaced during the search; try again"));
            }
            self.carry_out(&user, plan, Choices { rebuild, keep, now, assume_deleted, dry_run }).await
        };
        let EraseAnswer { found, effects, warnings, erasure } =
            erased.await.map_err(|problem| ErasedRecords::refusal(problem.detail()))?;

        Ok(ErasedRecords {
            lsn: erasure.map(|report| daybook_types::Lsn(report.lsn)),
            records: found.into_iter().map(|found| (found.topic, found.records)).collect(),
            effects: [effects, warnings].concat(),
        })
    }

    /// Checks `plan` against the tables, views and sinks, and then commits it.
    async fn carry_out(&self, user: &str, mut plan: Plan, choices: Choices) -> Result<EraseAnswer, Problem> {
        let Choices { rebuild, keep, now, assume_deleted, dry_run } = choices;
        let topics = plan.erasure.rules.iter().map(|rule| rule.topic).collect();
        let fields = plan.erasure.rules.iter().flat_map(|rule| rule.fields.clone()).collect();
        let parts_of_keys = Vec::from_iter(
            plan.erasure
                .rules
                .iter()
                .zip(&plan.found)
                .filter_map(|(rule, found)| found.part_of_key.map(|(index, offset)| (rule.topic, index, offset))),
        );
        let erasure = Some(plan.erasure.encode().to_vec());
        let keys = plan.keys.iter().filter(|_| !dry_run).map(|key| key.to_vec()).collect();
        let request = ErasureRequest {
            topics,
            fields,
            rebuild: rebuild.clone(),
            keep,
            parts_of_keys,
            erasure,
            keys,
            has_whole_rows: plan.has_whole_rows,
        };
        let views = self.sql.plan_erasure(request).await.map_err(Problem::unavailable)?;
        if !views.refusals.is_empty() {
            return Err(Problem::change_refused(views.refusals.join("\n")));
        }

        // A stored table keeps rows whose records retention has removed, so the search of the topic has missed them.
        let daybook_view::erasure::StoredMatches {
            records,
            used_selectors,
            used_fields,
            present_fields,
            not_json,
            current_row,
            ..
        } = views.stored;
        let selects_stored = !used_selectors.is_empty();
        plan.add_stored(records, used_selectors, used_fields, not_json).map_err(problem)?;
        plan.check_fields(selects_stored, &present_fields).map_err(problem)?;
        self.check_captured_rows(&plan, current_row, assume_deleted)?;

        let effects = views.steps.iter().map(|(place, effect)| format!("{place}: {effect}")).collect();
        let found = Vec::from_iter(plan.found.iter().map(|found| MatchingRecords {
            topic: found.topic.clone(),
            records: found.records,
            tombstones: found.tombstones,
        }));
        let mut answer = EraseAnswer { found, effects, warnings: plan.warnings.clone(), erasure: None };
        answer.warnings.extend(views.unreached.iter().map(|(place, reason)| format!("{place}: {reason}")));

        if !dry_run {
            plan.erasure.user = user.to_owned();
            plan.erasure.kept_views = views.kept_views;
            plan.erasure.rebuilt_views = rebuild;
            plan.erasure.ends_restore_window = now;
            let lsn = plan.commit(&self.shard).await.map_err(problem)?;
            answer.erasure = Some(self.find(lsn.0).await?);
        }
        Ok(answer)
    }

    /// Refuses to erase a row that a source has copied from a database which still has it. The source would write the
    /// row again when it next copies or compares its table, and so undo the erasure.
    ///
    /// A row counts as present if the search of the topic has found it (`captured_row`), or if a stored table still has
    /// it after retention has removed its record (`stored`). If the source's option `skip` omits deletions or updates,
    /// the records do not show what the database has. The user must then state it with `assume_deleted`.
    fn check_captured_rows(
        &self,
        plan: &Plan,
        stored: Option<(PartitionIndex, Offset)>,
        assume_deleted: bool,
    ) -> Result<(), Problem> {
        let (Some(found), Some(rule)) = (plan.found.first(), plan.erasure.rules.first()) else { return Ok(()) };
        let topic = &found.topic;
        let Some(source) = self.shard.capturing_source(topic) else { return Ok(()) };
        let Some((index, offset)) = found.captured_row.or(stored) else { return Ok(()) };

        let definitions = SqlCatalog::new(self.shard.definitions());
        let options =
            definitions.get(&source).and_then(|item| DatabaseSource::of(item.source(&source_kinds()).ok()?).ok());
        let skip = options.map(|options| options.skip).unwrap_or_default();
        let change = if rule.fields.is_empty() { "delete the row" } else { "set these columns to NULL" };
        let alternative = if rule.fields.is_empty() {
            "; to keep the row and erase only the old values of a column, set it to NULL in the database, and use daybook \
             erase with --fields '$.before.COLUMN,$.after.COLUMN'"
        } else {
            ""
        };
        if skip.delete || skip.truncate || skip.update && !rule.fields.is_empty() {
            if assume_deleted {
                return Ok(());
            }
            return Err(Problem::change_refused(format!(
                "source {source} skips changes, so its database may still have the data of the record at {}:{offset} of \
                 topic {topic}, and the source would write it again; {change} in the database, and then erase with \
                 --assume-deleted{alternative}",
                index.0
            )));
        }

        Err(Problem::change_refused(format!(
            "the database of source {source} still has the data of the record at {}:{offset} of topic {topic}, and the \
             source would write it again; {change} in the database, run WAIT FOR SOURCE {source}, and then erase; if the \
             source can no longer read that table, exclude it from the source{alternative}",
            index.0
        )))
    }

    async fn find(&self, lsn: u64) -> Result<ErasureReport, Problem> {
        if self.shard.applied().0 < lsn {
            self.catch_up().await?;
        }

        let missing = || Problem::not_found("unknown-erasure", format!("erasure {lsn} does not exist"));
        self.requested().iter().find(|erasure| erasure.lsn.0 == lsn).map(|found| self.report(found)).ok_or_else(missing)
    }

    async fn catch_up(&self) -> Result<(), Problem> {
        self.shard.read_barrier().await.map(drop).map_err(|error| Problem::unavailable(error.to_string()))
    }

    /// Oldest first, and without the follow-ups that the server adds.
    fn requested(&self) -> Vec<Arc<Erasure>> {
        self.shard.erasures().iter().filter(|erasure| erasure.parent.is_none()).cloned().collect()
    }

    fn report(&self, erasure: &Erasure) -> ErasureReport {
        let places = self.shard.erasure_locations(erasure.lsn);
        let finished = places.iter().all(|place| place.state != LocationState::Waiting);
        let remains =
            BTreeSet::from_iter(places.iter().filter(|place| place.keeps_data()).map(|place| place.place.clone()));
        let keys = places.iter().filter(|place| place.state == LocationState::KeyRemains);
        let expiries = Vec::from_iter(keys.map(|place| place.expires.map(|time| time.0)));
        let state = match finished {
            false => LocationState::Waiting.name(),
            true if !remains.is_empty() => "data remains",
            true if !expiries.is_empty() => LocationState::KeyRemains.name(),
            true => "complete",
        };

        ErasureReport {
            lsn: erasure.lsn.0,
            time_ms: erasure.time.0,
            user: erasure.user.clone(),
            topic: topic_of(erasure).to_owned(),
            fields: erasure.rules.first().map(|rule| rule.field_paths()).unwrap_or_default(),
            state: state.to_owned(),
            finished,
            complete: finished && remains.is_empty() && expiries.is_empty(),
            keys_expire_ms: expiries.into_iter().reduce(|one, other| Some(one?.max(other?))).flatten(),
            remains: remains.into_iter().collect(),
            places: Vec::from_iter(places.into_iter().map(|place| ErasurePlaceReport {
                place: place.place,
                node: place.node.map(|node| node.0),
                state: place.state.name().to_owned(),
                reason: place.reason,
                expires_ms: place.expires.map(|time| time.0),
            })),
        }
    }
}

async fn erase(
    State(api): State<ErasureApi>,
    client: Client,
    Json(request): Json<EraseRequest>,
) -> Result<Json<EraseAnswer>, Problem> {
    let audited = async move {
        let action = if request.dry_run { "plan_erasure" } else { "erase" };
        let is_change = !request.dry_run;
        let topic = request.topic.clone();
        let answer = api.erase(client.name(), request).await;

        let error = answer.as_ref().err().map(Problem::detail);
        client.audit_change(action, Resource::topic(&topic), error.as_ref().map(|error| error as _));
        if is_change && answer.is_ok() {
            client.access().flush_audit().await.map_err(Problem::from)?;
        }
        answer
    };
    detached(audited).await?.map(Json)
}

async fn list(State(api): State<ErasureApi>, paging: Paging) -> Json<Page<ErasureReport>> {
    let matching = api.requested().into_iter().rev().filter(|erasure| paging.matches(topic_of(erasure)));
    Json(paging.page(matching, |erasure| api.report(&erasure)))
}

async fn show(State(api): State<ErasureApi>, Path(lsn): Path<u64>) -> Result<Json<ErasureReport>, Problem> {
    api.find(lsn).await.map(Json)
}

async fn export(State(api): State<ErasureApi>) -> Result<Bytes, Problem> {
    api.catch_up().await?;
    let erasures = api.requested().into_iter().map(Arc::unwrap_or_clone).collect();
    Ok(ExportedErasures { cluster_id: api.cluster_id, erasures }.encode())
}

impl EraseRequest {
    fn selectors(&self) -> Result<Vec<Selector>, Problem> {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let mut all = Vec::from_iter(self.keys.iter().map(|key| Selector::Key(bytes(key))));
        for (number, key) in (1..).zip(&self.keys_base64) {
            let invalid = |_| Problem::malformed(format!("binary key number {number} is not valid base64"));
            all.push(Selector::Key(BASE64_STANDARD.decode(key).map_err(invalid)?.into()));
        }

        all.extend(
            self.headers.iter().map(|one| Selector::Header { name: bytes(&one.name), value: bytes(&one.value) }),
        );
        all.extend(self.tags.iter().map(|tag| Selector::tag(tag)));
        all.extend(self.offsets.iter().map(|one| Selector::Offset(PartitionIndex(one.partition), Offset(one.offset))));
        Ok(all)
    }
}

fn search_result(found: SelectedRecords) -> SearchResult {
    let offsets = found.offsets.into_iter().map(|(index, offset)| Selector::Offset(index, offset));
    SearchResult {
        selectors: found.keys.into_iter().map(Selector::Key).chain(offsets).collect(),
        used: found.used_keys,
        replaced: found.shared_keys,
        is_partial: found.is_partial,
        is_uncertain: found.is_uncertain,
    }
}

fn topic_of(erasure: &Erasure) -> &str {
    erasure.rules.first().map_or("", |rule| &rule.topic_name)
}

fn problem(error: EraseError) -> Problem {
    let detail = error.to_string();
    match error {
        EraseError::UnknownTopic { .. } => Problem::not_found("unknown-topic", detail),
        EraseError::Invalid(_) => Problem::unprocessable(detail),
        EraseError::Read(_) => Problem::unavailable(detail),
        EraseError::Propose(error) => error.into(),
    }
}
