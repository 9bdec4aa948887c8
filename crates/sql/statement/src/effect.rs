//! Classifies each kind of statement by its [`Effect`]: whether it only reads, adds something, changes something, or
//! cannot be undone.
//!
//! The session needs this before the statement runs. A read-only transaction refuses all that write. And a request with
//! several statements must not combine one that no rollback can undo with other changes.
//!
//! This file extends `Statement`, one parsed statement, whose `kind` is its syntax tree. `Kind::Shaped` is a `SELECT`
//! that is known by its text without constants, and `Kind::Nothing` is accepted without doing anything. A *source*
//! copies data from another system, a *sink* sends data to one, and a *project* is a folder of statements that is
//! deployed as a whole.

use std::collections::BTreeMap;

use daybook_command::DefinitionKind;
use daybook_connector_statements::sink::SinkAction;
use daybook_connector_statements::source::InquiryAction;

use super::{Alter, AlterAction, CursorStatement, Kind, RoleStatement, SettingStatement, Statement};

/// What a statement can do, whether or not it finds anything to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Concerns only the session and its transaction.
    Session,
    Reads,
    /// Changes nothing in the log, but cannot work with uncommitted changes. An example is waiting for a sink.
    NeedsCommit,
    /// Creates something new, and leaves all that exists as it is.
    Adds,
    /// Writes rows, or changes or removes something that exists.
    Changes,
    /// Changes a source, a sink, a connection or a topic, or erases rows. No rollback can undo that.
    ChangesConnector,
}

impl Effect {
    /// Whether a read-only transaction refuses the statement.
    pub fn writes(self) -> bool {
        match self {
            Self::Session | Self::Reads | Self::NeedsCommit => false,
            Self::Adds | Self::Changes | Self::ChangesConnector => true,
        }
    }
}

impl Statement {
    /// Classifies the statement. The match has no wildcard, so that a new kind of statement needs a decision here.
    pub fn effect(&self, prepared: &BTreeMap<String, Statement>) -> Effect {
        let adds_unless = |changes: bool| if changes { Effect::Changes } else { Effect::Adds };
        match &*self.kind {
            Kind::Setting(SettingStatement::DiscardAll) | Kind::Subscribe(_) => Effect::NeedsCommit,
            Kind::Empty
            | Kind::Nothing { .. }
            | Kind::Setting(_)
            | Kind::DiscardTemporary
            | Kind::SetSessionUser(_)
            | Kind::Transaction(_)
            | Kind::Prepare { .. } => Effect::Session,

            Kind::Cursor(CursorStatement::Declare { statement, .. }) => statement.effect(prepared),
            // A name that is not prepared fails when it is executed.
            Kind::Execute { name, .. } => prepared.get(name).map_or(Effect::Reads, |found| found.effect(prepared)),
            // EXPLAIN ANALYZE runs only queries.
            Kind::Query(_)
            | Kind::Shaped(_)
            | Kind::Copy(_)
            | Kind::Explain { .. }
            | Kind::ExplainView(_)
            | Kind::Show(_)
            | Kind::Cursor(CursorStatement::Fetch { .. } | CursorStatement::Close(_)) => Effect::Reads,

            // REFRESH writes only rows that the schedule would write too, so it need not be undone.
            Kind::CreateTable(_)
            | Kind::CreateSchema { .. }
            | Kind::Alter(Alter { action: AlterAction::CreateIndex { .. }, .. })
            | Kind::Refresh(_) => Effect::Adds,
            Kind::CreateView(view) => adds_unless(view.or_replace),
            Kind::CreateFunction(function) => adds_unless(function.or_replace),
            Kind::Role(role) => adds_unless(!matches!(role, RoleStatement::Create { .. })),
            Kind::Acl(acl) => adds_unless(acl.drops),
            Kind::Grant(grant) => adds_unless(grant.revokes),
            Kind::Write(_)
            | Kind::Merge(_)
            | Kind::CopyIn(..)
            | Kind::Truncate(_)
            | Kind::Comment(_)
            | Kind::Drop(_)
            | Kind::Owner(_)
            | Kind::Alter(_)
            | Kind::Policy(_)
            | Kind::PlaceIndex { .. }
            | Kind::DropIndex { .. } => Effect::Changes,

            Kind::Source(_) | Kind::TableOfSource(_) | Kind::Connection(_) => Effect::ChangesConnector,
            Kind::CreateTopic(_) | Kind::AlterTopic(_) => Effect::ChangesConnector,
            Kind::Rename(rename) => match rename.kind {
                DefinitionKind::Sink | DefinitionKind::Source => Effect::ChangesConnector,
                _ => Effect::Changes,
            },
            Kind::SourceInquiry(inquiry) => match inquiry.action {
                InquiryAction::Wait { .. } | InquiryAction::Verify { repairs: false, .. } => Effect::NeedsCommit,
                InquiryAction::Verify { repairs: true, .. } => Effect::ChangesConnector,
            },
            Kind::Project(project) if project.is_dry_run => Effect::NeedsCommit,
            Kind::Project(_) => Effect::ChangesConnector,
            Kind::Erase(erase) if erase.options.is_dry_run => Effect::NeedsCommit,
            Kind::Erase(_) => Effect::ChangesConnector,
            Kind::Sink(sink) => match sink.action {
                SinkAction::Wait { .. } | SinkAction::Verify { repair: false } => Effect::NeedsCommit,
                SinkAction::Create { or_replace: true, .. } => Effect::Changes,
                // These two can also be a part of a transaction that BEGIN has opened.
                SinkAction::Create { .. } | SinkAction::Drop { .. } => Effect::ChangesConnector,
                SinkAction::Alter(_)
                | SinkAction::Retry(_)
                | SinkAction::Skip(_)
                | SinkAction::Finish { .. }
                | SinkAction::Verify { repair: true } => Effect::ChangesConnector,
            },
        }
    }
}
