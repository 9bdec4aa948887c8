//! Assembles the report that this member sends to the leader of shard 0 several times a second.
//!
//! It has the facts that are not in the log because they differ between members: the state of its views and sources,
//! which outside systems it can reach, and how far it has carried out scavenges and erasures. `reports.rs` sends it.
//!
//! A *scavenge* removes the bytes of deleted events. `locations` says how far erasures have come in each place where
//! this member stores data. `abilities` says which work this member could run, such as a source, so that work can move
//! away from a member on which it fails.

use daybook_handle::WorkKind;
use parking_lot::Mutex;

use crate::local::Local;
use crate::peer::wire::Report;
use crate::replica_reports::DiskUsage;
use crate::report_encoding::{encode_ability, encode_location, encode_view};

impl Local {
    /// Measures this member's disk usage and exchanges reports with the other members, until shard 0 stops.
    pub async fn exchange_reports(&self) {
        let usage = Mutex::new(DiskUsage::default());
        let of_node = || {
            // `holds` keeps retention from removing records that a view has not stored yet. It needs the stored offsets
            // of all members, which have arrived with their reports.
            if let Some(views) = self.views.get() {
                views.holds().set_reports(self.main.stored_offsets.lock().clone());
            }
            // True if this member has failed the checks for a source that another member has passed.
            let lacks_source = self.main.shard.is_avoided_by(WorkKind::Source);
            self.main.control.set_unfit_to_lead("it cannot run a source", lacks_source);
            self.with_replicas(self.node_report(), &usage.lock())
        };
        tokio::select! {
            () = self.main.exchange_reports(&of_node) => {}
            () = self.measure_disk(&usage) => {}
        }
    }

    fn node_report(&self) -> Report {
        let scavenged = self.store.scavenges_done();
        Report {
            scavenge_ended: scavenged.ended.0,
            scavenge_finished: scavenged.finished.0,
            views: self.views.get().into_iter().flat_map(|views| views.reports()).map(encode_view).collect(),
            stored_offsets: self.views.get().map(|views| views.holds().report()).unwrap_or_default(),
            sources: self.main.shard.own_source_reports().into_iter().collect(),
            abilities: self.main.shard.own_abilities().into_iter().map(encode_ability).collect(),
            locations: self.main.shard.own_locations().into_iter().map(encode_location).collect(),
            // The open replicas of a standby or of a member with a full disk. Such a member may be unable to apply the
            // log, and so cannot find out by itself which of them are obsolete.
            incarnations: self.replicas_to_judge().into_iter().collect(),
            ..Report::default()
        }
    }
}
