//! A session on a member of a cluster: statements see all acknowledged writes, and clients can tell whether it leads.

use std::time::Duration;

use daybook_query::SqlError;
use daybook_text::sqlstate;
use tokio::sync::watch;

use crate::engine::EngineContext;
use crate::session::Session;
use crate::settings::ROLE;
use crate::statement::{Kind, SettingStatement, Statement};

const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl EngineContext {
    /// A receiver that is notified repeatedly while this member has no leader. One task checks that for all
    /// subscriptions.
    pub fn isolations(&self) -> watch::Receiver<()> {
        let isolations = self.isolations.get_or_init(|| {
            let (sender, receiver) = watch::channel(());
            let shard = self.shard.clone();
            tokio::spawn(async move {
                while tokio::time::timeout(ISOLATION_CHECK_INTERVAL, sender.closed()).await.is_err() {
                    if shard.is_replicated() && shard.is_isolated() {
                        sender.send_replace(());
                    }
                }
            });
            receiver
        });

        let mut isolations = isolations.clone();
        isolations.mark_unchanged();
        isolations
    }

    /// Fails if this member has lost its leader, so that a subscription would get no more changes.
    pub fn refuse_isolated(&self) -> Result<(), SqlError> {
        if !self.shard.is_isolated() {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member has no leader and receives no changes")
            .with_hint("subscribe again on another member"))
    }
}

impl Session {
    /// Waits until this member has the definitions and rows that any member has acknowledged. Does not wait if the
    /// statement reads nothing, or if the session has chosen a position itself.
    pub(crate) async fn catch_up(&mut self, statement: &Statement) -> Result<(), SqlError> {
        if !self.shared.shard.is_replicated() {
            return Ok(());
        }
        self.note_role();
        let kind = &*statement.kind;
        let sets_role =
            matches!(kind, Kind::Setting(SettingStatement::Set { name, value: Some(_), .. }) if name == ROLE);
        let reads =
            sets_role || !matches!(kind, Kind::Empty | Kind::Setting(_) | Kind::Transaction(_) | Kind::Nothing { .. });
        let continues_writing = matches!(kind, Kind::Write(_) | Kind::Merge(_)) && self.transaction.now_ms.is_some();
        if !reads || continues_writing || self.settings.stale_reads() || self.transaction.snapshot.is_some() {
            return Ok(());
        }

        // On a standby too, a change must be based on the state of the leader.
        let confirmed = match statement.effect(&self.prepared).writes() {
            true => self.shared.shard.catch_up().await,
            false => self.shared.shard.catch_up_for_read().await,
        };
        confirmed.map_err(|error| {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member cannot confirm that it is up to date")
                .with_detail(error.to_string())
                .with_hint("try another member, or SET daybook.stale_reads = on to read what this member has")
        })
    }

    /// Updates the settings by which `target_session_attrs` and JDBC's `targetServerType` find the leader.
    pub(crate) fn note_role(&mut self) {
        let follows = self.shared.follows_bucket || self.shared.shard.follows();
        if follows != self.settings.is_standby() {
            self.settings.set_standby(follows);
            self.settings_changed();
        }
    }
}
