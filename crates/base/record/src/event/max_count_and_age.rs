//! Which events a stream keeps: `$maxCount`, `$maxAge` and `$tb` (truncate before), as KurrentDB defines them. They are
//! set by events of type `$metadata` in the metadata stream. Reads and *scavenging*, which removes the other events
//! from the disk, both use the limits computed here.

use daybook_types::{StreamVersion, TimestampMs};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::event::METADATA_PREFIX;

/// Retention settings of a stream. Other fields of its metadata, such as `$cacheControl`, have no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSettings {
    /// Events below this version are gone; [`DELETED`] means that the stream is deleted.
    pub truncate_before: Option<StreamVersion>,
    /// Only this many of the latest events are kept. At least 1.
    pub max_count: Option<u64>,
    /// Only events recorded within this time are kept. At least 1.
    pub max_age_seconds: Option<u64>,
}

/// The `$tb` of a soft-deleted stream.
pub const DELETED: StreamVersion = StreamVersion(i64::MAX as u64);

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error(
    "stream metadata must be a JSON object in which $maxCount and $maxAge (seconds) are at least 1 and $tb at least \
     0: {cause}"
)]
pub struct SettingsFault {
    cause: String,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("Daybook does not enforce $acl; omit it, and limit access to the category with `daybook acl`")]
pub struct UnenforcedAccessList;

#[derive(Deserialize)]
struct Parsed {
    #[serde(rename = "$tb")]
    truncate_before: Option<u64>,
    #[serde(rename = "$maxCount")]
    max_count: Option<std::num::NonZero<u64>>,
    #[serde(rename = "$maxAge")]
    max_age: Option<std::num::NonZero<u64>>,
}

impl StreamSettings {
    /// Reads the data of a `$metadata` event. Empty data keeps everything.
    pub fn parse(data: &[u8]) -> Result<Self, SettingsFault> {
        if data.is_empty() {
            return Ok(Self::default());
        }
        let parsed: Parsed =
            serde_json::from_slice(data).map_err(|error| SettingsFault { cause: error.to_string() })?;
        Ok(Self {
            truncate_before: parsed.truncate_before.map(StreamVersion),
            max_count: parsed.max_count.map(Into::into),
            max_age_seconds: parsed.max_age.map(Into::into),
        })
    }

    /// Whether the data of a `$metadata` event has an `$acl` that restricts an operation in KurrentDB.
    pub fn has_access_list(data: &[u8]) -> bool {
        let metadata: serde_json::Value = serde_json::from_slice(data).unwrap_or_default();
        metadata["$acl"].as_object().is_some_and(|operations| operations.values().any(|roles| !roles.is_null()))
    }

    /// Fails if `stream` is a metadata stream and `data` has an `$acl`. Its writer would rely on it to hide a stream from
    /// other users, but only access rules do that. That includes a server without users, which can get them later.
    pub fn refuse_access_list(stream: &[u8], data: &[u8]) -> Result<(), UnenforcedAccessList> {
        let is_refused = stream.starts_with(METADATA_PREFIX.as_bytes()) && Self::has_access_list(data);
        if is_refused { Err(UnenforcedAccessList) } else { Ok(()) }
    }

    /// Data of the event that deletes a stream.
    pub fn deleted_json() -> String {
        format!(r#"{{"$tb":{DELETED}}}"#)
    }

    /// The lowest version that `$maxCount` and `$tb` keep in a stream whose next event gets version `next`. It is `next` if
    /// no event is kept.
    pub fn first_kept(&self, next: StreamVersion) -> StreamVersion {
        let by_count = self.max_count.map(|count| StreamVersion(next.0.saturating_sub(count)));
        by_count.max(self.truncate_before).unwrap_or_default().min(next)
    }

    /// The earliest recording time that `$maxAge` keeps at `now`, or `None` if there is no age limit.
    pub fn oldest_kept(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.max_age_seconds.map(|age| TimestampMs(now.0.saturating_sub_unsigned(age.saturating_mul(1000))))
    }

    pub fn is_deleted(&self) -> bool {
        self.truncate_before == Some(DELETED)
    }
}
