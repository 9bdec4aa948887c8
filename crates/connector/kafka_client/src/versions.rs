//! The API versions that a broker supports.

use crate::connection::messages::ApiVersionsResponse;
use crate::connection::protocol::{Request, VersionRange};

/// A broker's own ranges, both ends included, by API key.
#[derive(Clone, Debug, Default)]
pub struct VersionTable {
    ranges: Vec<Option<(i16, i16)>>,
    /// The level of the feature `transaction.version` in the broker's cluster; 0 if it has none.
    pub(crate) transaction_version: i16,
}

/// Highest API key remembered; Kafka 4 has under 100.
const KEY_MAX: i16 = 1000;

impl VersionTable {
    pub(crate) fn new(answer: &ApiVersionsResponse) -> Self {
        let mut ranges = Vec::new();
        for row in &answer.api_keys {
            if !(0..=KEY_MAX).contains(&row.api_key) {
                continue;
            }
            let at = usize::try_from(row.api_key).expect("checked to be positive");
            if ranges.len() <= at {
                ranges.resize(at + 1, None);
            }
            ranges[at] = Some((row.min_version, row.max_version));
        }

        let feature = answer.finalized_features.iter().find(|feature| feature.name.as_str() == "transaction.version");
        Self { ranges, transaction_version: feature.map_or(0, |feature| feature.max_version_level) }
    }

    /// The broker's range for a key.
    pub fn range(&self, key: i16) -> Option<(i16, i16)> {
        usize::try_from(key).ok().and_then(|at| self.ranges.get(at).copied().flatten())
    }

    /// The newest version of `R` that both sides know, no newer than `newest`.
    pub(crate) fn newest_common<R: Request>(&self, newest: i16) -> Option<i16> {
        let (min, max) = self.range(R::KEY)?;
        let VersionRange { min: our_min, max: our_max } = R::VERSIONS;
        let version = max.min(our_max).min(newest);
        (version >= min && version >= our_min).then_some(version)
    }
}
