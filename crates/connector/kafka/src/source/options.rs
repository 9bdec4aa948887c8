//! Parses the options of `CREATE SOURCE … FROM KAFKA`.
//!
//! They say how to connect to the other cluster, and which topics and consumer groups are copied. Both are selected by
//! lists of patterns, such as `orders-*`, and a second list can exclude names.

use daybook_connector_api::sink::{TargetError, TargetOptions};
use daybook_connector_api::source::CaptureError;
use daybook_kafka_client::{Cluster, ClusterOptions, WireOptions};

use crate::source::failure::kafka_failed;

pub(crate) struct MirrorOptions {
    brokers: String,
    pub wire: WireOptions,
    pub topics: Selection,
    pub groups: Selection,
    pub skips_lost_records: bool,
}

/// Patterns in which `*` stands for any text.
pub(crate) struct Selection {
    /// `None` selects every name.
    pub included: Option<Vec<String>>,
    excluded: Vec<String>,
}

impl MirrorOptions {
    pub fn of(given: &TargetOptions) -> Result<Self, TargetError> {
        Ok(Self {
            brokers: given.required("brokers")?.to_owned(),
            wire: WireOptions { client_id: "daybook-mirror".to_owned(), ..WireOptions::of_connector(given)? },
            topics: Selection::new(given.get("topics"), given.get("exclude_topics")),
            groups: Selection::new(given.get("groups"), given.get("exclude_groups")),
            skips_lost_records: given.parsed("skip_lost_records")?.unwrap_or(false),
        })
    }

    pub async fn connect(&self) -> Result<Cluster, CaptureError> {
        let options = ClusterOptions { wire: self.wire.clone(), ..ClusterOptions::default() };
        Cluster::connect(&self.brokers, options).await.map_err(kafka_failed)
    }
}

impl Selection {
    pub fn new(included: Option<&str>, excluded: Option<&str>) -> Self {
        let patterns = |list: &str| -> Vec<String> {
            list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect()
        };
        Self { included: included.map(patterns), excluded: excluded.map(patterns).unwrap_or_default() }
    }

    /// Whether the patterns select this topic or group. By convention, names that begin with `_` belong to the cluster
    /// and its tools. Only a pattern that also begins with `_` includes them.
    pub fn takes(&self, name: &str) -> bool {
        let includes = |pattern: &str| matches(pattern, name) && (pattern.starts_with('_') || !name.starts_with('_'));
        let is_included = self.included.as_ref().map_or(includes("*"), |all| all.iter().any(|each| includes(each)));
        is_included && !self.excluded.iter().any(|pattern| matches(pattern, name))
    }
}

pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));

    let between = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    between.and_then(|text| middle.split('*').try_fold(text, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}
