//! Gives each table of a source a topic of its own. Different tables can lead to one name: `"order items"` and
//! `order_items` both give `order_items`, and Kafka takes `.` and `_` as equal.
//!
//! The *plain* name is the option `topic` with `_` for each character that a topic cannot have. If the plain names of
//! several tables collide, all but their holder get a suffix that depends only on the table's *first name*, the name
//! that it had when the source first saw it. So a rename changes no topic. A new table with the first name of a renamed
//! one gets a suffix too.
//!
//! Invariant: once a table has a topic, no other table changes its name.
//!
//! `DatabaseSource` (in `source/database.rs`) has the parsed options of a source that copies a database, and its
//! `Lineage` (in `lineage.rs`). Its field `topic` is a template such as `{source}.{schema}.{table}`. The lineage is
//! stored with the *progress*, or position, of the source. It has the `TopicHolders` of this file, and the
//! `TableIdentity` of each table: its first name, with a number that is 0 unless an earlier table has begun with that
//! name. `description_topic` is a further topic that describes the tables.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::source::database::legal_topic;
use crate::source::lineage::{TableIdentity, TableNames};
use crate::source::{DatabaseSource, TableFacts, TableName};

const TOPIC_BYTES_MAX: usize = 249;
/// A dash and eight hexadecimal digits.
const SUFFIX_BYTES: usize = 9;

/// For each plain name that has collided, or in which characters were replaced, the tables that may use it. Both are
/// hashed, because the progress must be small. A dropped table remains, since its topic does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicHolders(BTreeMap<u64, Vec<u32>>);

/// The wish of one table, given by the hash of its first name, to use a plain name.
struct Claim {
    table: u32,
    plain: String,
    /// Whether the source already captures the table.
    is_known: bool,
    /// Whether the name of the topic needed no character replaced.
    is_exact: bool,
}

impl DatabaseSource {
    /// The topic of a table's records.
    pub fn topic_of(&self, table: &TableName) -> String {
        self.topic_of_identity(&self.lineage.names.identity(table))
    }

    pub(crate) fn topic_of_identity(&self, TableIdentity(table, number): &TableIdentity) -> String {
        let mut topic = legal_topic(&self.written_topic(table));
        let holders = self.lineage.topics.0.get(&collision_key(&topic));
        let is_free = holders.is_none_or(|holders| holders.contains(&short_hash(&table.to_string())));
        if *number == 0 && is_free && topic.len() <= TOPIC_BYTES_MAX && topic != self.description_topic() {
            return topic;
        }

        topic.truncate(TOPIC_BYTES_MAX - SUFFIX_BYTES);
        format!("{topic}-{:08x}", short_hash(&table.to_string()).wrapping_add(*number))
    }

    fn written_topic(&self, table: &TableName) -> String {
        let topic = self.topic.replace("{source}", self.first_name());
        topic.replace("{schema}", &table.schema).replace("{table}", &table.table)
    }
}

impl TopicHolders {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Decides the holders of the plain names that collide or have replaced characters. An earlier decision is never
    /// changed.
    pub fn assign(&mut self, source: &DatabaseSource, names: &TableNames, tables: &[TableFacts]) {
        let mut claims = BTreeMap::<_, Vec<_>>::new();
        // The rows of an outbox that are not valid events go to its topic.
        let selected = tables.iter().filter(|table| table.is_selected).map(|table| (&table.name, table.is_known));
        for (name, is_known) in selected.chain(source.outbox.iter().map(|outbox| (&outbox.table, true))) {
            // A table with another number always gets a suffix, and so needs no claim.
            let TableIdentity(name, 0) = names.identity(name) else { continue };
            let plain = legal_topic(&source.written_topic(&name));
            let is_exact = [&name.schema, &name.table].into_iter().all(|part| legal_topic(part) == *part);
            let key = collision_key(&plain);
            claims.entry(key).or_default().push(Claim {
                table: short_hash(&name.to_string()),
                plain,
                is_known,
                is_exact,
            });
        }

        for (key, claims) in claims.into_iter().filter(|(_, claims)| claims.len() > 1 || !claims[0].is_exact) {
            let holders = claims.iter().filter(|claim| claims.iter().all(|other| claim.holds_against(other)));
            self.0.entry(key).or_insert_with(|| holders.map(|claim| claim.table).collect());
        }
    }
}

impl Claim {
    /// Whether this table may use its plain name despite `other`. A captured table keeps a name that is only similar to
    /// the other one. Otherwise a captured table wins over a new one, and then an exact name over a changed one.
    /// Between equal claims, neither holds, so that the result does not depend on an order.
    fn holds_against(&self, other: &Self) -> bool {
        self.table == other.table
            || (self.is_known && self.plain != other.plain)
            || (self.is_known, self.is_exact) > (other.is_known, other.is_exact)
    }
}

/// Kafka takes `.` and `_` as equal, and many targets of sinks ignore case.
fn collision_key(topic: &str) -> u64 {
    hash(&topic.to_ascii_lowercase().replace('.', "_"))
}

/// FNV-1a. The results are stored and appear in names, so it must not change.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(crate) fn short_hash(text: &str) -> u32 {
    let whole = hash(text);
    (whole ^ (whole >> 32)) as u32
}
