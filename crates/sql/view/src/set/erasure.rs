//! The background task that removes the data of an erased person from materialized views and sinks, and reports when it
//! is gone.
//!
//! An *erasure* removes records from their topics, but their values can remain in everything that was computed from
//! them. For example, after customer 7 is erased from `orders`, the view `totals` still has that customer's sum, and
//! its sink has copied it to another topic. Each member therefore repeats a *round*:
//!
//! 1. It finds the tables and views that can still contain erased records (the `Survey`). `totals` is `Outdated`.
//! 2. It replaces such views by newly built ones (`erasure/rebuilds.rs`). Tables remove their rows themselves.
//! 3. It tells sinks which erasures they must handle, once their input is `Clean` (`erasure/outputs.rs`).
//! 4. It reports for each *location*, such as `view totals`, the LSN up to which all erasures are `done` there. An
//!    erasure waits for these reports.
//!
//! Only the leader proposes the changes that a round finds necessary. Nothing here is stored. Each round derives the
//! remaining work from the erasures and the catalog, so any leader can continue it.

mod affected;
mod follow_ups;
mod outputs;
mod plan;
mod rebuilds;
mod removals;
mod search;
mod stored_records;
mod tombstones;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use daybook_command::{ChangeDefinitions, Erase};
use daybook_handle::{Erasures, LocationReport, ShardClient};
use daybook_types::Lsn;
use futures::future::{Either, select};
use parking_lot::Mutex;
use uuid::Uuid;

use self::affected::{Condition, Survey, SurveyedView, before, erasures_of, location_report};
pub use self::affected::{awaits_erasure, has_erased_rows};
pub use self::follow_ups::FollowUps;
pub use self::outputs::{sink_rebuilt_at, take_follow_ups};
pub use self::plan::{ErasurePlan, ErasureRequest, plan_erasure, required_columns};
pub(crate) use self::rebuilds::imminent_replacement;
pub use self::search::{SelectedRecords, search_keys, search_rows};
pub use self::stored_records::StoredMatches;
use crate::maintain::table::erasure::erases_in_place;
use crate::set::erasure::affected::survey;
use crate::set::erasure::outputs::clean_outputs;
use crate::set::erasure::rebuilds::rebuild_outdated;
use crate::set::erasure::tombstones::remove_tombstones;
use crate::set::views::Views;
use crate::store::state_dir::TEMPORARY;
use crate::switch::SWITCHES;

/// The pause between rounds for `BUSY_FOR` after a change, and afterwards.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
const IDLE_PAUSE: Duration = Duration::from_secs(5);
const BUSY_FOR: Duration = Duration::from_secs(30);
/// Replaces [`crate::relation::links::REPLACED_KEPT`] while an erasure waits.
const ERASED_KEPT: Duration = Duration::from_secs(3);
/// The location of the states that belong to no defined view, and of the column cache.
const OTHER_STATES: &str = "views";
/// Each report of a member has this many erasures at most that have discarded the history of one table.
const DISCARDING_MAX: usize = 100;
const REPORTER: &str = "sql";

type EraseInSessions = Box<dyn Fn(&Erasures) + Send>;

/// The work that a round leaves to sessions and sinks.
#[derive(Default)]
pub(crate) struct ErasureWork {
    in_sessions: Mutex<Option<EraseInSessions>>,
    /// The erasures that sinks and changelogs must now handle. They are listed by the name of the sink or the view,
    /// each with the last change of its definition.
    follow_ups: Mutex<BTreeMap<String, (Lsn, FollowUps)>>,
}

/// What one round passes to the next.
#[derive(Default)]
struct Remembered {
    /// For each location with stored state, the LSN that was last reported as done.
    done: BTreeMap<String, Lsn>,
    /// The follow-ups that are known to have left tombstones.
    with_tombstones: BTreeSet<Uuid>,
}

/// What the leader proposes. Erasures come first, because they would outdate a replacement.
#[derive(Default)]
struct Proposals {
    erasures: Vec<Erase>,
    definitions: Vec<ChangeDefinitions>,
}

/// Runs until it is cancelled.
pub(super) async fn follow_erasures(views: impl Fn() -> Option<Views>, shard: ShardClient) {
    let mut erasures = shard.watch_erasures();
    let mut definitions = shard.watch_definitions();
    if erasures.wait_for(|erasures| erasures.last_lsn() > Lsn(0)).await.is_err() {
        return;
    }

    let mut remembered = Remembered::default();
    let mut changed_at = Instant::now();
    while let Some(views) = views() {
        let round = tokio::task::spawn_blocking(move || (erasure_round(&views, &mut remembered), remembered));
        let proposals;
        (proposals, remembered) = round.await.unwrap_or_default();

        // The next round repeats what has failed.
        for erase in proposals.erasures {
            let _ = shard.propose(erase).await;
        }
        for change in proposals.definitions {
            let outcome = shard.propose(change).await;
            tracing::debug!(?outcome, "proposed to replace views for an erasure");
        }

        let pause = if changed_at.elapsed() < BUSY_FOR { BUSY_PAUSE } else { IDLE_PAUSE };
        let erased = pin!(erasures.changed());
        let defined = pin!(definitions.changed());
        match tokio::time::timeout(pause, select(erased, defined)).await {
            Ok(Either::Left((Err(_), _)) | Either::Right((Err(_), _))) => return,
            Ok(_) => changed_at = Instant::now(),
            Err(_) => {}
        }
    }
}

/// Makes the first erasure wait for this process. Without a report, it would wait only if SQL definitions exist,
/// but the column cache can have copies of `events()` without any definition.
pub(super) fn await_first_erasure(shard: &ShardClient) {
    if shard.erasures().last_lsn() == Lsn(0) {
        shard.report_locations(
            REPORTER.to_owned(),
            vec![location_report(OTHER_STATES.to_owned(), Vec::new(), Lsn(0), "")],
        );
    }
}

/// Registers the function that removes erased data which sessions have copied. The location `views` is reported as
/// done only after it has run.
pub fn erase_in_sessions(views: &Views, erase: impl Fn(&Erasures) + Send + 'static) {
    *views.erasure_work().in_sessions.lock() = Some(Box::new(erase));
}

fn erasure_round(views: &Views, remembered: &mut Remembered) -> Proposals {
    let mut proposals = Proposals::default();
    let Some(survey) = survey(views) else { return proposals };
    for view in survey.views.values() {
        view.shared.registration.set_has_erased_rows(view.condition == Condition::Outdated);
        view.shared.registration.set_judged_erasure(survey.erasures.last_lsn());
        if view.condition == Condition::Clean {
            view.shared.registration.set_free_of_erased_up_to(view.done);
        }
    }

    if let Some(erase) = &*views.erasure_work().in_sessions.lock() {
        erase(&survey.erasures);
    }

    // Without a report, the erasure waits.
    if let Err(error) = views.column_cache().erase(&survey.erasures) {
        tracing::error!(%error, "cannot delete erased chunks; check the directory column-cache, or delete it");
        return proposals;
    }

    if let Err(error) = views.sweep_histories() {
        tracing::error!(%error, "cannot delete erased versions; check the directory row-versions, or delete it");
        return proposals;
    }

    let reasons = rebuild_outdated(views, &survey, &mut proposals.definitions);
    let mut locations = state_locations(views, &survey, reasons, &mut remembered.done);
    locations.extend(clean_outputs(views, &survey));
    locations.extend(views.remove_passed_switches());
    locations.extend(
        survey.derived_tables().map(|(name, topic)| location_report(name, vec![topic], survey.erasures.last_lsn(), "")),
    );
    locations.extend(remove_tombstones(views, &survey, &mut remembered.with_tombstones, &mut proposals.erasures));
    // A stop closes the switches but keeps their files, so the list can be incomplete.
    if views.is_closed() {
        return Proposals::default();
    }
    views.shard().report_locations(REPORTER.to_owned(), locations);

    if views.shard().follows() { Proposals::default() } else { proposals }
}

/// Reports how far each table and view is clean. No location advances while this member still has other data that
/// can contain erased records: a temporary view, an outdated replacement, or the directory of a replaced view.
fn state_locations(
    views: &Views,
    survey: &Survey,
    mut reasons: BTreeMap<String, String>,
    reported: &mut BTreeMap<String, Lsn>,
) -> Vec<LocationReport> {
    const DELETING: &str = "earlier state is being deleted";
    let mut locations =
        vec![location_report(OTHER_STATES.to_owned(), Vec::new(), survey.erasures.last_lsn(), DELETING)];

    for (name, view) in
        survey.named_views().filter(|(_, view)| view.last.is_some() || survey.has_derived(&view.all_topics))
    {
        let is_out_of_reach = view.condition == Condition::Kept;
        let default = if is_out_of_reach { "it is kept on request, with all that reads it" } else { DELETING };
        let reason = reasons.remove(name).unwrap_or_else(|| default.to_owned());
        let topics = view.all_topics.iter().copied().collect();
        locations.push(LocationReport {
            is_out_of_reach,
            ..location_report(format!("view {name}"), topics, view.done, &reason)
        });
    }

    locations.extend(table_locations(survey, reported));

    let has_replacements = survey.views.values().any(|view| view.is_foreign_outdated());
    if end_temporary_views(views, survey) || has_replacements || has_other_states(views, survey) {
        let mut is_awaited = false;
        for location in &mut locations {
            // Each location stays at what the previous round has reported.
            let earlier = reported.get(&location.place).or(reported.get(OTHER_STATES)).copied().unwrap_or_default();
            is_awaited |= earlier < location.done;
            location.done = location.done.min(earlier);
        }
        if is_awaited {
            // A replaced view stays readable for a while. That time is shortened, because it delays the erasure.
            views.remove_replaced(ERASED_KEPT);
        }
    }

    *reported = locations.iter().map(|location| (location.place.clone(), location.done)).collect();
    locations
}

/// Stops the temporary views that have read erased records. Returns whether one of them is still running.
fn end_temporary_views(views: &Views, survey: &Survey) -> bool {
    let temporary = views.temporary_views();
    let mut is_running = false;
    for (started, view) in temporary {
        let Some(view) = view.upgrade().filter(|view| !view.is_stopped()) else { continue };
        let topics = Vec::from_iter(view.status.details().names.keys().copied());
        let links = view.links();
        let mut rebuilds = links.upstreams.iter().filter_map(|link| survey.views.get(&link.name)?.rebuilt_at);

        if topics.iter().any(|topic| survey.erasures.last_of(*topic) > started) || rebuilds.any(|at| at > started) {
            view.registration.set_has_erased_rows(true);
            view.requests.wake();
            is_running = true;
        }
    }
    is_running
}

fn has_other_states(views: &Views, survey: &Survey) -> bool {
    let Ok(entries) = std::fs::read_dir(views.dir()) else { return true };
    let kept = survey.views.values().chain(survey.tables.values()).filter(|view| !view.shared.is_elsewhere());
    let states = kept.map(|view| view.state.clone());
    let known = BTreeSet::from_iter(states.chain([TEMPORARY, SWITCHES].map(str::to_owned)));
    entries.flatten().any(|entry| entry.path().is_dir() && !known.contains(&*entry.file_name().to_string_lossy()))
}

/// The tables that can have stored erased records. `reported` has the locations of the previous round.
fn table_locations(survey: &Survey, reported: &BTreeMap<String, Lsn>) -> Vec<LocationReport> {
    let of_table = |table: &SurveyedView| {
        let last = table.last.as_ref()?.lsn;
        let name = format!("rows of table {}", table.definition.name);
        // An idle table would notice the erasure only at its next tick.
        table.shared.request(last);

        // A table that is closed does not show which erasures it has applied. So it keeps the progress of the previous
        // round, but that alone never completes its last erasure.
        let done = table.cleaned.max(reported.get(&name).copied().unwrap_or_default().min(before(last)));
        let reason = match table.shared.is_stopped() {
            true => "the table is stalled; a query of it has the reason",
            false if table.condition == Condition::Clean => "they are hidden, and their files are being written again",
            false => "they are being removed",
        };
        Some(LocationReport {
            discards_history: discarding_history(survey, table),
            ..location_report(name, table.topics.iter().copied().collect(), done, reason)
        })
    };
    survey.tables.values().filter(|table| !table.shared.is_elsewhere()).filter_map(of_table).collect()
}

/// The latest erasures that `table` cannot apply in place.
fn discarding_history(survey: &Survey, table: &SurveyedView) -> Vec<Lsn> {
    let Some(definition) = table.definition.table().ok().filter(|_| !table.definition.keeps_history()) else {
        return Vec::new();
    };
    let erasures =
        erasures_of(&survey.erasures, &table.topics).take_while(|erasure| erasure.lsn >= table.definition.created);
    let discarding = erasures.filter(|erasure| {
        erasure.rules.iter().any(|rule| table.topics.contains(&rule.topic) && !erases_in_place(definition, rule))
    });
    discarding.take(DISCARDING_MAX).map(|erasure| erasure.lsn).collect()
}
