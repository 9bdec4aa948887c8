//! Parses and prints the settings that describe a *member*, which is one server of a cluster: its role, its region and
//! its labels.
//!
//! A *voter* takes part in elections, a *serving* member follows the log without a vote, and a *standby* keeps a copy
//! of all data in another region. *Labels* are names by which a view or a sink selects the members that run it.

use std::collections::BTreeSet;

use daybook_types::NodeRole;

use crate::value::SettingValue;

const NAME_BYTES_MAX: usize = 63;
const LABELS_MAX: usize = 32;

/// The name of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionName(pub String);

/// The labels of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Labels(pub BTreeSet<String>);

impl SettingValue for NodeRole {
    fn read(text: &str) -> Option<Self> {
        [Self::Voter, Self::Serving, Self::Standby].into_iter().find(|role| role.print() == text)
    }

    fn print(&self) -> String {
        self.to_string()
    }

    fn accepted() -> String {
        r#""voter", "serving" or "standby""#.to_owned()
    }
}

impl SettingValue for RegionName {
    fn read(text: &str) -> Option<Self> {
        read_name(text).map(Self)
    }

    fn print(&self) -> String {
        self.0.clone()
    }

    fn accepted() -> String {
        format!("a name of up to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores")
    }
}

impl SettingValue for Labels {
    fn read(text: &str) -> Option<Self> {
        let labels: BTreeSet<_> = text.split_terminator(',').map(str::trim).map(read_name).collect::<Option<_>>()?;
        (labels.len() <= LABELS_MAX).then_some(Self(labels))
    }

    fn print(&self) -> String {
        Vec::from_iter(self.0.iter().map(String::as_str)).join(",")
    }

    fn accepted() -> String {
        format!("up to {LABELS_MAX} labels, separated by commas; each is {}", RegionName::accepted())
    }
}

fn read_name(text: &str) -> Option<String> {
    let is_legal = text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
    (is_legal && (1..=NAME_BYTES_MAX).contains(&text.len())).then(|| text.to_owned())
}
