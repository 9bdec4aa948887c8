//! What a source that is at work says of itself.

use crate::TableName;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SourceState {
    #[default]
    Connecting,
    /// Rows that were there before are still being copied; changes go on beside it.
    Copying,
    Streaming,
    Paused,
    /// It tries again by itself.
    Retrying {
        reason: String,
        remedy: Option<String>,
    },
    /// Going on would lose changes, or they are lost already. Somebody must decide.
    Stopped {
        reason: String,
        remedy: Option<String>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceStatus {
    pub state: SourceState,
    pub tables: Vec<SourceTable>,
    /// Everything committed before this place in the database's log is taken.
    pub lsn: u64,
    /// Where the database's log ended when it was last looked at.
    pub server_lsn: u64,
    /// Bytes of its log that the database keeps for the source.
    pub wal_retained_bytes: u64,
    /// Each names a cause and a remedy.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTable {
    pub name: TableName,
    pub topic: String,
    /// While its rows are being copied.
    pub copying: Option<CopyingRows>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyingRows {
    pub copied: u64,
    /// As the database estimates; at least those that are copied.
    pub of_about: u64,
}

impl CopyingRows {
    /// From 0 to 1.
    pub fn share(self) -> f64 {
        if self.of_about == 0 { 0.0 } else { self.copied as f64 / self.of_about as f64 }
    }
}

impl SourceState {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Copying => "copying",
            Self::Streaming => "streaming",
            Self::Paused => "paused",
            Self::Retrying { .. } => "retrying",
            Self::Stopped { .. } => "stopped",
        }
    }

    /// Why it isn't at work, and what to do.
    pub fn reason(&self) -> Option<(&str, Option<&str>)> {
        match self {
            Self::Retrying { reason, remedy } | Self::Stopped { reason, remedy } => Some((reason, remedy.as_deref())),
            _ => None,
        }
    }
}

impl SourceStatus {
    /// Of all tables together, while rows are being copied.
    pub fn copying(&self) -> Option<CopyingRows> {
        let tables = self.tables.iter().filter_map(|table| table.copying);
        tables.reduce(|all, one| CopyingRows { copied: all.copied + one.copied, of_about: all.of_about + one.of_about })
    }
}
