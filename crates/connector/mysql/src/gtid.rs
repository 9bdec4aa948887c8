//! The global transaction ids (GTIDs) of MySQL and MariaDB, and sets of them.
//!
//! The position of the source is the set of the transactions that it has captured. Unlike a file and an offset in the
//! binlog, that set means the same on every replica, so the source can continue after a failover. MySQL writes it as
//! `uuid:1-5:7`. MariaDB names the last transaction of each domain, as `domain-server-number`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use mysql_async::{GnoInterval, Sid};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum Gtid {
    MySql { origin: Origin, number: u64 },
    MariaDb { domain: u32, server: u32, number: u64 },
}

/// The server that first committed a transaction of MySQL, and the tag, which is usually empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin(pub Uuid, pub String);

/// A set of transactions. Its text is that of MySQL's `gtid_executed` or of MariaDB's `gtid_binlog_pos`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct GtidSet {
    /// MySQL: sorted ranges with gaps between them.
    ranges: BTreeMap<Origin, Vec<Range<u64>>>,
    /// MariaDB: the server and the number of the last transaction in each domain.
    domains: BTreeMap<u32, (u32, u64)>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not a set of GTIDs")]
pub(crate) struct InvalidGtids(String);

impl Gtid {
    /// MariaDB: whether one server has committed both in one domain.
    pub fn has_origin_of(&self, other: &Self) -> bool {
        matches!((self, other), (Self::MariaDb { domain, server, .. }, Self::MariaDb { domain: d, server: s, .. })
            if (domain, server) == (d, s))
    }

    /// MariaDB: whether it comes after `other` in every binlog. MySQL's replicas can change the order.
    pub fn follows(&self, other: &Self) -> bool {
        self.has_origin_of(other) && self.number() > other.number()
    }

    /// MariaDB: the transaction before it in its domain, if the same server has committed that one.
    pub fn predecessor(&self) -> Option<Self> {
        let Self::MariaDb { domain, server, number: number @ 2.. } = *self else { return None };
        Some(Self::MariaDb { domain, server, number: number - 1 })
    }

    fn number(&self) -> u64 {
        let (Self::MySql { number, .. } | Self::MariaDb { number, .. }) = self;
        *number
    }
}

impl GtidSet {
    pub fn insert(&mut self, gtid: &Gtid) {
        match gtid {
            Gtid::MySql { origin, number } => self.insert_range(origin, *number..number.saturating_add(1)),
            Gtid::MariaDb { domain, server, number } => drop(self.domains.insert(*domain, (*server, *number))),
        }
    }

    pub fn contains(&self, gtid: &Gtid) -> bool {
        match gtid {
            Gtid::MySql { origin, number } => self.has_range(origin, &(*number..number.saturating_add(1))),
            Gtid::MariaDb { domain, number, .. } => self.has_reached(*domain, *number),
        }
    }

    pub fn includes(&self, other: &Self) -> bool {
        other.ranges.iter().all(|(origin, ranges)| ranges.iter().all(|range| self.has_range(origin, range)))
            && other.domains.iter().all(|(domain, (_, number))| self.has_reached(*domain, *number))
    }

    /// The newest transaction of one of its origins or domains.
    pub fn last(&self) -> Option<Gtid> {
        if let Some((domain, (server, number))) = self.domains.first_key_value() {
            return Some(Gtid::MariaDb { domain: *domain, server: *server, number: *number });
        }
        let (origin, ranges) = self.ranges.first_key_value()?;
        Some(Gtid::MySql { origin: origin.clone(), number: ranges.last()?.end - 1 })
    }

    pub fn last_in_domain_of(&self, gtid: &Gtid) -> Option<Gtid> {
        let Gtid::MariaDb { domain, .. } = *gtid else { return None };
        self.domains.get(&domain).map(|&(server, number)| Gtid::MariaDb { domain, server, number })
    }

    pub fn has_domains_of(&self, other: &Self) -> bool {
        other.domains.keys().all(|domain| self.domains.contains_key(domain))
    }

    /// The position from which a server sends `gtid` again. MariaDB needs the transaction before it in its domain.
    pub fn before(&self, gtid: &Gtid, previous: Option<&Gtid>) -> Self {
        let mut before = self.clone();
        match gtid {
            Gtid::MariaDb { domain, .. } => drop(before.domains.remove(domain)),
            Gtid::MySql { origin, number } => {
                let ranges = before.ranges.remove(origin).unwrap_or_default();
                let parts = ranges.iter().flat_map(|range| {
                    [range.start..range.end.min(*number), range.start.max(number.saturating_add(1))..range.end]
                });
                parts.filter(|part| !part.is_empty()).for_each(|part| before.insert_range(origin, part));
            }
        }
        previous.into_iter().for_each(|previous| before.insert(previous));
        before
    }

    /// MySQL: the transactions that are in both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        let mut both = Self::default();
        for (origin, ranges) in &self.ranges {
            for theirs in other.ranges.get(origin).into_iter().flatten() {
                let parts = ranges.iter().map(|ours| ours.start.max(theirs.start)..ours.end.min(theirs.end));
                parts.filter(|part| !part.is_empty()).for_each(|part| both.insert_range(origin, part));
            }
        }
        both
    }

    /// MariaDB: returns the part of this position that a server has. `newest` is that server's `gtid_binlog_state`.
    pub fn limited_to(&self, newest: &[Gtid]) -> Self {
        let mut limited = Self::default();
        for (&domain, &(server, number)) in &self.domains {
            let ours = Gtid::MariaDb { domain, server, number };
            if let Some(theirs) = newest.iter().find(|theirs| theirs.has_origin_of(&ours)) {
                limited.insert(if ours.follows(theirs) { theirs } else { &ours });
            }
        }
        limited
    }

    /// The part that the server with this UUID or id has committed.
    pub fn of_server(&self, id: &str) -> Self {
        let mut own = self.clone();
        own.ranges.retain(|Origin(server, _), _| server.to_string() == id);
        own.domains.retain(|_, (server, _)| server.to_string() == id);
        own
    }

    /// The form for a request of MySQL's binlog. `None` if a GTID has a tag, which the client library cannot send.
    pub fn to_request(&self) -> Option<Vec<Sid<'static>>> {
        let sid = |(Origin(server, tag), ranges): (&Origin, &Vec<Range<u64>>)| {
            let intervals = ranges.iter().map(|range| GnoInterval::new(range.start, range.end)).collect();
            tag.is_empty().then(|| Sid::new(server.into_bytes()).with_intervals(intervals))
        };
        self.ranges.iter().map(sid).collect()
    }

    fn has_range(&self, origin: &Origin, wanted: &Range<u64>) -> bool {
        self.ranges
            .get(origin)
            .into_iter()
            .flatten()
            .any(|range| range.start <= wanted.start && wanted.end <= range.end)
    }

    fn has_reached(&self, domain: u32, number: u64) -> bool {
        self.domains.get(&domain).is_some_and(|(_, last)| number <= *last)
    }

    fn insert_range(&mut self, origin: &Origin, new: Range<u64>) {
        let ranges = self.ranges.entry(origin.clone()).or_default();
        let first = ranges.partition_point(|range| range.end < new.start);
        let end = ranges.partition_point(|range| range.start <= new.end);

        let joined = ranges.drain(first..end).fold(new, |a, b| a.start.min(b.start)..a.end.max(b.end));
        ranges.insert(first, joined);
    }

    /// Adds `uuid:1-5:7:tag:1` or `domain-server-number`.
    fn insert_text(&mut self, text: &str) -> Option<()> {
        let Some((server, parts)) = text.split_once(':') else {
            let (domain, rest) = text.split_once('-')?;
            let (server, number) = rest.split_once('-')?;
            self.domains.insert(domain.parse().ok()?, (server.parse().ok()?, number.parse().ok()?));
            return Some(());
        };

        let mut origin = Origin(server.parse().ok()?, String::new());
        for part in parts.split(':') {
            if part.starts_with(|c: char| c.is_ascii_digit()) {
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let range = first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?;
                self.insert_range(&origin, Some(range).filter(|range| !range.is_empty())?);
            } else {
                origin.1 = part.to_owned();
            }
        }
        Some(())
    }
}

impl FromStr for GtidSet {
    type Err = InvalidGtids;

    fn from_str(text: &str) -> Result<Self, InvalidGtids> {
        let mut set = Self::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            set.insert_text(part).ok_or_else(|| InvalidGtids(part.to_owned()))?;
        }
        Ok(set)
    }
}

impl TryFrom<String> for GtidSet {
    type Error = InvalidGtids;

    fn try_from(text: String) -> Result<Self, InvalidGtids> {
        text.parse()
    }
}

impl From<GtidSet> for String {
    fn from(set: GtidSet) -> Self {
        set.to_string()
    }
}

impl TryFrom<String> for Gtid {
    type Error = InvalidGtids;

    fn try_from(text: String) -> Result<Self, InvalidGtids> {
        let last = text.parse::<GtidSet>()?.last();
        last.ok_or(InvalidGtids(text))
    }
}

impl From<Gtid> for String {
    fn from(gtid: Gtid) -> Self {
        gtid.to_string()
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (origin, ranges) in &self.ranges {
            write!(f, "{}{origin}", std::mem::replace(&mut separator, ","))?;
            for range in ranges {
                match range.end - 1 {
                    last if last == range.start => write!(f, ":{last}")?,
                    last => write!(f, ":{}-{last}", range.start)?,
                }
            }
        }

        for (domain, (server, number)) in &self.domains {
            write!(f, "{}{domain}-{server}-{number}", std::mem::replace(&mut separator, ","))?;
        }
        Ok(())
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.1.is_empty() { self.0.fmt(f) } else { write!(f, "{}:{}", self.0, self.1) }
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MySql { origin, number } => write!(f, "{origin}:{number}"),
            Self::MariaDb { domain, server, number } => write!(f, "{domain}-{server}-{number}"),
        }
    }
}
