//! Turns each change of a child of `INHERITS` into a change of its captured ancestors too.
//!
//! In PostgreSQL, a query of a parent table includes the rows of its children, but the change stream names only the
//! child. For the captured parent to give the same answers, the source writes such a change to the parent's topic too.
//! A parent and its descendants are the *members* of a *family*.
//!
//! For example, `capitals (id, name, state)` has the oid 16400 and inherits from `cities (id, name)`. An insert of
//! `(1, 'Austin', 'TX')` into `capitals` becomes `(1, 16400, 'Austin')` in `cities`. The added column is `tableoid`,
//! which a parent with a key needs because a key is unique only within one member. A [`Route`] has this mapping of
//! columns. It is built from the child's *description*, the `Relation` message that lists its columns.
//!
//! [`Assembly`] (`assemble_transactions.rs`), which turns the stream into records, first passes each message to
//! `take_for_parents`. After each check of the catalog, the main loop calls `set_families`. If a child has joined or
//! left, the stream does not have its rows. The parent is then *compared*: it is copied again, and its topic is
//! corrected.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use daybook_connector_statements::source::{ComparisonReason, KnownDifference, SnapshotMode, TableName};
use pg_walstream::{ColumnData, ColumnInfo, LogicalReplicationMessage, TupleData};

use super::Assembly;
use crate::source::CaptureError;
use crate::source::catalog::{self, CatalogColumn, CatalogTable, Identity};
use crate::source::copy_query::becomes_visible;
use crate::source::inheritance::{Family, TABLE_OID};

#[derive(Debug, Default)]
pub(super) struct Children {
    families: BTreeMap<u32, Family>,
    /// The parents of which each table is a member.
    parents: HashMap<u32, Vec<u32>>,
    /// The last description of every table, because the stream does not repeat it when a table joins or leaves a
    /// family.
    streamed: HashMap<u32, Relation>,
    /// For each member, the routes to its parents. They are built at its first change.
    routes: HashMap<u32, Arc<[Route]>>,
    /// The columns with which each parent was last described.
    shapes: HashMap<u32, Arc<[ColumnInfo]>>,
}

#[derive(Clone, Debug)]
pub(super) struct Relation {
    pub name: TableName,
    pub identity: Identity,
    pub columns: Vec<ColumnInfo>,
}

/// How the rows of a member become rows of one parent.
#[derive(Debug)]
struct Route {
    parent: u32,
    name: TableName,
    columns: Arc<[ColumnInfo]>,
    /// For each column, its position in the member. `None` for `tableoid`.
    positions: Vec<Option<usize>>,
    /// The oid of the member, as the value of `tableoid`.
    member: ColumnData,
    /// Whether an update or a delete shows which row of the parent it changes.
    identifies_rows: bool,
}

impl Assembly {
    /// Takes the result of a check of the catalog. Compares the parents whose children have changed, and returns the
    /// topics of those that can differ from the database.
    pub fn set_families(&mut self, families: BTreeMap<u32, Family>) -> Vec<(String, KnownDifference)> {
        let fingerprint = |oid: &u32| families.get(oid).map_or(0, |family| family.fingerprint);
        let changed = self.progress.tables.iter().filter(|(oid, table)| table.children != fingerprint(oid));
        for parent in Vec::from_iter(changed.map(|(oid, _)| *oid)) {
            self.progress.tables.entry(parent).or_default().children = fingerprint(&parent);
            self.compare_parent(parent);
        }

        let children = &mut self.children;
        children.routes.clear();
        children.parents.clear();
        for (parent, family) in &families {
            family.members.keys().for_each(|member| children.parents.entry(*member).or_default().push(*parent));
        }
        children.families = families;

        let differing = children.families.iter().filter(|(_, family)| family.warning.is_some());
        let differing = differing.filter_map(|(parent, _)| self.tables.get(parent));
        differing.map(|table| (self.source.topic_of(&table.name), KnownDifference::Children)).collect()
    }

    /// Applies a message to the parents that it concerns. Returns `true` if its own table is one of them. The message
    /// is then fully handled, because a parent is also a member of its own family.
    ///
    /// In a message, the `key_type` `'O'` means that the old row has all columns, and not only the key.
    pub(super) fn take_for_parents(
        &mut self,
        message: &mut LogicalReplicationMessage,
        lsn: u64,
    ) -> Result<bool, CaptureError> {
        use LogicalReplicationMessage as M;
        let oid = match message {
            M::Relation { relation_id, namespace, relation_name, replica_identity, columns } => {
                let name = TableName { schema: namespace.to_string(), table: relation_name.to_string() };
                let identity = Identity::from_char(*replica_identity);
                let relation = Relation { name, identity, columns: columns.clone() };
                self.is_catalog_stale |= !self.children.is_known(*relation_id, &relation);
                self.children.store_description(*relation_id, relation);
                return Ok(self.children.families.contains_key(relation_id));
            }
            M::Truncate { relation_ids, .. } => return self.truncate_members(relation_ids, lsn).map(|()| false),
            M::Insert { relation_id, .. } | M::Update { relation_id, .. } | M::Delete { relation_id, .. } => {
                *relation_id
            }
            _ => return Ok(false),
        };
        if !self.children.parents.contains_key(&oid) && !self.children.shapes.contains_key(&oid) {
            return Ok(false);
        }

        // A change that directly follows the description of another table counts as one of a partition with that oid. A
        // member is not a partition, so forget which table was described last.
        self.last_described = None;
        let routes = self.routes(oid)?;
        self.compare_parents_without_route(oid, &routes);
        for route in routes.iter() {
            self.describe_parent(route, lsn)?;
            match &*message {
                M::Insert { tuple, .. } => self.insert(route.parent, &route.convert(tuple), lsn)?,
                M::Update { old_tuple, new_tuple, key_type, .. } if route.identifies_rows => {
                    let old = old_tuple.as_ref().map(|old| route.convert(old));
                    let new = route.convert(new_tuple);
                    self.update(route.parent, old.as_ref(), *key_type == Some('O'), &new, lsn)?;
                }
                M::Delete { old_tuple, key_type, .. } if route.identifies_rows => {
                    self.delete(route.parent, &route.convert(old_tuple), *key_type == 'O', lsn)?;
                }
                _ => {}
            }
        }

        let is_parent = self.children.families.contains_key(&oid);
        // If it has lost its last child, its rows have their own columns again.
        if !is_parent
            && self.children.shapes.remove(&oid).is_some()
            && let Some(Relation { name, identity, columns }) = self.children.streamed.get(&oid).cloned()
        {
            self.describe(oid, name, identity, &columns, lsn)?;
        }
        Ok(is_parent)
    }

    /// Handles `TRUNCATE` of some members of families. A truncation record removes all rows of a topic, so a parent
    /// that keeps the rows of other members is removed from `truncated`, and is compared instead.
    fn truncate_members(&mut self, truncated: &mut Vec<u32>, lsn: u64) -> Result<(), CaptureError> {
        let parents = truncated.iter().filter_map(|oid| self.children.parents.get(oid)).flatten();
        let mut parents = Vec::from_iter(parents.copied().filter(|_| !self.source.skip.truncate));
        parents.sort_unstable();
        parents.dedup();

        let is_whole = |family: &Family| family.members.keys().all(|member| truncated.contains(member));
        let (emptied, others): (Vec<u32>, Vec<u32>) =
            parents.into_iter().partition(|parent| self.children.families.get(parent).is_some_and(is_whole));
        for parent in emptied {
            for route in self.routes(parent)?.iter().filter(|route| route.parent == parent) {
                self.describe_parent(route, lsn)?;
            }
        }
        for parent in others {
            truncated.retain(|oid| *oid != parent);
            self.compare_parent(parent);
            self.is_catalog_stale = true;
        }
        Ok(())
    }

    /// Compares the parents for which a change of `member` cannot be converted, unless a running copy of the parent
    /// will include that change anyway.
    fn compare_parents_without_route(&mut self, member: u32, routes: &[Route]) {
        let Some(xid) = self.open.as_ref().map(|open| open.xid) else { return };
        let parents = self.children.parents.get(&member).into_iter().flatten().copied();
        let missed = parents.filter(|parent| routes.iter().all(|route| route.parent != *parent));
        for parent in Vec::from_iter(missed.filter(|parent| !self.is_left_to_copy(*parent, xid))) {
            self.compare_parent(parent);
        }
    }

    fn compare_parent(&mut self, parent: u32) {
        if self.source.snapshot == SnapshotMode::Initial {
            self.progress.compare(parent, ComparisonReason::Partitions);
        }
    }

    /// Processes the columns of `route` as if the stream had described the parent with them, unless that is done
    /// already.
    fn describe_parent(&mut self, route: &Route, lsn: u64) -> Result<(), CaptureError> {
        let earlier = self.children.shapes.insert(route.parent, Arc::clone(&route.columns));
        if earlier.is_some_and(|earlier| earlier == route.columns) && self.described.contains_key(&route.parent) {
            return Ok(());
        }
        self.describe(route.parent, route.name.clone(), Identity::Default, &route.columns, lsn)
    }

    /// The routes from `member` to its parents. If its description has other columns than the last check of the catalog
    /// has found, this reads the parents from the catalog again.
    fn routes(&mut self, member: u32) -> Result<Arc<[Route]>, CaptureError> {
        if let Some(known) = self.children.routes.get(&member) {
            return Ok(Arc::clone(known));
        }

        let Some(relation) = self.children.streamed.get(&member) else { return Ok(Arc::default()) };
        let mut found = Vec::new();
        for parent in self.children.parents.get(&member).into_iter().flatten() {
            if self.children.is_known(member, relation) {
                found.extend(self.tables.get(parent).and_then(|table| Route::new(table, member, relation)));
                continue;
            }

            // Only the catalog shows whether a new column is inherited.
            if let Some(open) = &self.open {
                becomes_visible(&mut self.connection, open.xid)?;
            }
            let table = catalog::table(&mut self.connection, *parent)?;
            found.extend(table.and_then(|table| Route::new(&table, member, relation)));
        }
        Ok(Arc::clone(self.children.routes.entry(member).or_insert(found.into())))
    }
}

impl Children {
    pub fn is_parent(&self, oid: u32) -> bool {
        self.families.contains_key(&oid)
    }

    /// `None` for a parent, whose descriptions come from its members.
    pub fn last_description(&self, oid: u32) -> Option<&Relation> {
        self.streamed.get(&oid).filter(|_| !self.is_parent(oid))
    }

    /// Stores the new description of a table. Its parents get an empty shape, so that they are described again with its
    /// next change, because their grants can have changed too.
    fn store_description(&mut self, oid: u32, relation: Relation) {
        self.streamed.insert(oid, relation);
        self.routes.remove(&oid);
        self.shapes.extend(self.parents.get(&oid).into_iter().flatten().map(|parent| (*parent, Arc::default())));
    }

    /// Whether the last check of the catalog has found these columns, or the table is not a member.
    fn is_known(&self, oid: u32, relation: &Relation) -> bool {
        let family = self.parents.get(&oid).and_then(|parents| self.families.get(parents.first()?));
        let names = relation.columns.iter().map(|column| &*column.name);
        family
            .and_then(|family| family.members.get(&oid))
            .is_none_or(|known| names.eq(known.iter().map(String::as_str)))
    }
}

impl Route {
    /// `None` if the member lacks a column of the key. The key was then changed or renamed.
    fn new(parent: &CatalogTable, member: u32, relation: &Relation) -> Option<Self> {
        let key = parent.key();
        let mut columns = Vec::new();
        let mut positions = Vec::new();
        let mut identifies_rows = !key.is_empty() || relation.identity == Identity::Full;

        for column @ CatalogColumn { name, type_oid, type_modifier, .. } in &parent.columns {
            let is_key = key.contains(&column);
            let position = relation.columns.iter().position(|streamed| *streamed.name == **name);
            match position.map(|at| &relation.columns[at]) {
                Some(streamed) => {
                    identifies_rows &= !is_key || streamed.is_key();
                    columns.push(ColumnInfo { flags: is_key.into(), ..streamed.clone() });
                }
                None if name == TABLE_OID => columns.push(ColumnInfo::new(1, name.clone(), *type_oid, *type_modifier)),
                None if is_key => return None,
                None => continue,
            }
            positions.push(position);
        }

        let member = ColumnData::text(member.to_string().into_bytes());
        Some(Self {
            parent: parent.oid,
            name: parent.name.clone(),
            columns: columns.into(),
            positions,
            member,
            identifies_rows,
        })
    }

    fn convert(&self, tuple: &TupleData) -> TupleData {
        let value = |position: &Option<usize>| match position {
            Some(at) => tuple.get_column(*at).cloned().unwrap_or(ColumnData::null()),
            None => self.member.clone(),
        };
        TupleData::from_smallvec(self.positions.iter().map(value).collect())
    }
}
