//! Keeps rows hidden when their table is renamed or attached to another. A source (`DatabaseSource`), which copies a
//! database into topics, hides rows by two kinds of *rule*: a `WHERE` condition in the option `tables`, and a pattern
//! in `exclude_tables`. Both refer to tables by name.
//!
//! Suppose that `tables` has `shop.*` and `shop.orders WHERE (total > 0)`, and `orders` is renamed to `sales`. The
//! pattern would now select all its rows. So the rule, whose *origin* is `shop.orders`, records `shop.sales` as an
//! *alias*, and `row_filter` returns the condition for that name too. A renamed table that was excluded instead *waits
//! for a decision*: it is not captured until the user names it in the options.
//!
//! If a table with a condition is attached to a parent, its rows appear in that parent too. The condition could remove the
//! other rows of the parent, so a parent without a condition of its own waits for a decision. Likewise, a captured
//! table waits after it has exchanged rows with an excluded table in MySQL, and while an exclusion matches the present
//! name of its partition or child. To rename an excluded table and to attach it to a captured one are two deliberate
//! acts, so together they end its exclusion.
//!
//! If the options named a table before its exchange with an excluded one, that name is not a decision about the rows that
//! it has received. Such a table waits until the user requests a copy of it with `ALTER SOURCE … COPY TABLE`.
//!
//! `RowRules` is stored with the position of the source. PostgreSQL has ids for its tables, so its rules follow each
//! read of the catalog (`observe`). MySQL has none, so its rules follow the statements that change names (`apply`), and
//! each id is 0.

use std::collections::{BTreeMap, BTreeSet};

use daybook_text::quote_identifier;
use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use super::condition_columns::BoundCondition;
use super::{NameChange, REMEMBERED_MAX, TableFacts, is_default};
use crate::source::exclude_tables::Exclusion;
use crate::source::scratch_tables::is_scratch;
use crate::source::{DatabaseSource, TableName};

/// The tables to which each condition and each exclusion of a source applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowRules(Vec<FollowedRule>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Rule {
    /// The condition that the option `tables` has for this name.
    Condition(TableName),
    Exclusion(Exclusion),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FollowedRule {
    rule: Rule,
    /// The existing tables to which the rule applies, under any name. Empty if the database has no ids.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    ids: BTreeSet<u32>,
    /// Their partitions and children that have no topic of their own. The rule applies to one that is detached.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    members: BTreeSet<u32>,
    /// For a condition, the captured tables without a condition that contain one of `ids` as a partition or a child.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    open_parents: BTreeSet<u32>,
    /// The other names that the tables of the rule have or had. The oldest is first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<Alias>,
    /// For a condition, its columns in each table. Those of dropped tables remain until another table takes the rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    bound: Vec<BoundCondition>,
}

/// A name that the rule does not match, but that one of its tables has or had. A table that takes it inherits the rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Alias {
    name: TableName,
    /// The table that has the name, or had it when it was dropped. Otherwise 0.
    #[serde(default, skip_serializing_if = "is_default")]
    id: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    is_gone: bool,
    /// For a table that the options already named when it got excluded rows by an exchange, how many copies of it the
    /// user had requested until then. The next request ends the alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copies: Option<usize>,
}

impl DatabaseSource {
    /// Returns the condition that the captured rows of a table must satisfy. It includes the conditions that the options
    /// have for earlier names of the table, and has the present names of the columns.
    pub fn row_filter(&self, id: u32, table: &TableName) -> Option<String> {
        self.spelled_row_filter(id, table, |_, name| quote_identifier(name))
    }

    /// Like [`Self::row_filter`], with `spell(number, present name)` in place of each column.
    pub fn spelled_row_filter(
        &self,
        id: u32,
        table: &TableName,
        spell: impl Fn(u32, &str) -> String,
    ) -> Option<String> {
        let origins = self.lineage.row_rules.0.iter().filter_map(|entry| match &entry.rule {
            Rule::Condition(origin) if entry.ids.contains(&id) || entry.has_alias(id, table) => Some(origin),
            _ => None,
        });
        let conditions = origins.chain([table]).filter_map(|origin| {
            let text = self.written_filter(origin)?;
            let rule = Rule::Condition(origin.clone());
            let mut bound =
                self.lineage.row_rules.0.iter().filter(|entry| entry.rule == rule).flat_map(|entry| &entry.bound);
            let bound = bound.find(|bound| bound.id == id && bound.text == *text);
            Some(bound.map_or_else(|| text.clone(), |bound| bound.spelled(&spell)))
        });
        BTreeSet::from_iter(conditions).into_iter().reduce(|all, next| format!("({all}) AND ({next})"))
    }

    /// Whether `exclude_tables` hides the rows of a partition of `parent`, while that partition has the name `member`.
    pub fn excludes_member(&self, parent: &TableName, member: &TableName) -> bool {
        // If a pattern matches `parent` itself, the user has overridden it for that table, which includes its members.
        let applies = |exclusion: &Exclusion| exclusion.matches(member) && !exclusion.matches(parent);
        self.excluded.iter().any(applies) && !self.names(member) && !is_scratch(member)
    }

    /// For the id of each captured table that has an excluded partition or child, the name of one of these.
    pub(super) fn excluded_members(&self, catalog: &Catalog<'_>) -> BTreeMap<u32, TableName> {
        let mut found = BTreeMap::new();
        for member in catalog.by_id.values().filter(|table| self.excludes(&table.name)) {
            for parent in self.captured_ancestors(catalog, member.id) {
                if self.excludes_member(&parent.name, &member.name) {
                    found.entry(parent.id).or_insert_with(|| member.name.clone());
                }
            }
        }
        found
    }

    /// Whether the option `exclude_tables` has any pattern.
    pub fn has_exclusions(&self) -> bool {
        !self.excluded.is_empty()
    }

    /// The tables that publish the rows of the partition or child `id`. The outbox, a table whose rows the source
    /// publishes as events, counts as captured.
    fn captured_ancestors<'a>(&self, catalog: &Catalog<'a>, id: u32) -> Vec<&'a TableFacts> {
        let ancestors = catalog.ancestors(id).into_iter().filter_map(|id| catalog.by_id.get(&id).copied());
        ancestors.filter(|table| table.is_selected || self.is_outbox(&table.name)).collect()
    }

    /// How often the user has run `ALTER SOURCE … COPY TABLE` for this name.
    fn requested_copies(&self, table: &TableName) -> usize {
        self.copied_again.iter().filter(|name| *name == table).count()
    }

    /// The condition that the option `tables` has for exactly this name.
    fn written_filter(&self, name: &TableName) -> Option<&String> {
        self.selection(name).filter(|_| self.names(name))?.filter.as_ref()
    }
}

impl RowRules {
    /// Whether the table was excluded under another name, and the user has not decided about its new name.
    pub fn was_excluded(&self, id: u32, table: &TableName) -> bool {
        self.0.iter().any(|entry| matches!(entry.rule, Rule::Exclusion(_)) && entry.has_alias(id, table))
    }

    /// Whether the table has got excluded rows by an exchange, and waits although the options name it.
    pub fn awaits_copy_request(&self, table: &TableName) -> bool {
        self.0.iter().flat_map(|entry| &entry.aliases).any(|alias| alias.name == *table && alias.copies.is_some())
    }

    /// The name in the option `tables` whose condition hides rows that the table `id` would publish.
    pub fn bypassed_condition(&self, id: u32) -> Option<&TableName> {
        self.0.iter().find_map(|entry| match &entry.rule {
            Rule::Condition(origin) if entry.open_parents.contains(&id) => Some(origin),
            _ => None,
        })
    }

    /// Whether the condition for `origin` has followed a table to another name.
    pub fn has_moved_condition(&self, origin: &TableName) -> bool {
        let rule = Rule::Condition(origin.clone());
        self.0.iter().any(|entry| entry.rule == rule && !entry.aliases.is_empty())
    }

    /// The existing tables that were excluded under another name.
    pub fn excluded_aliases(&self) -> impl Iterator<Item = &TableName> {
        self.0.iter().filter(|entry| matches!(entry.rule, Rule::Exclusion(_))).flat_map(FollowedRule::existing_aliases)
    }

    /// The existing tables that have the condition of another name.
    pub fn filtered_aliases(&self) -> impl Iterator<Item = &TableName> {
        self.0.iter().filter(|entry| matches!(entry.rule, Rule::Condition(_))).flat_map(FollowedRule::existing_aliases)
    }

    /// The id of the table with this name, or 0 if it has no condition.
    pub fn filtered_id(&self, table: &TableName) -> u32 {
        self.0.iter().flat_map(|entry| &entry.bound).find(|bound| bound.table == *table).map_or(0, |bound| bound.id)
    }

    /// Follows the changes that the catalog shows. In a database without ids, it only follows the options.
    pub fn observe(&mut self, source: &DatabaseSource, catalog: &Catalog<'_>) {
        self.bind_options(source);
        if catalog.by_id.is_empty() {
            return;
        }
        for entry in &mut self.0 {
            entry.follow_ids(source, catalog);
            entry.follow_names(source, catalog);
            entry.follow_columns(source, catalog);
            entry.forget_oldest();
        }
        self.find_open_parents(catalog);
    }

    /// Records for each condition the captured ancestors of its tables that have no condition, and so would publish the
    /// hidden rows.
    fn find_open_parents(&mut self, catalog: &Catalog<'_>) {
        let conditions = Vec::from_iter(self.0.iter_mut().filter(|entry| matches!(entry.rule, Rule::Condition(_))));
        let filtered = BTreeSet::from_iter(conditions.iter().flat_map(|entry| entry.ids.iter().copied()));
        let is_open = |id: &u32| !filtered.contains(id) && catalog.by_id.get(id).is_some_and(|table| table.is_selected);
        for entry in conditions {
            entry.open_parents = entry.ids.iter().flat_map(|id| catalog.ancestors(*id)).filter(is_open).collect();
        }
    }

    /// Follows one statement of a database without ids.
    pub fn apply(&mut self, source: &DatabaseSource, change: &NameChange) {
        self.bind_options(source);
        for entry in &mut self.0 {
            entry.apply(source, change);
            entry.forget_oldest();
        }
    }

    /// Discards the ids, for a source that continues in another database, where they mean other tables.
    pub fn forget_ids(&mut self) {
        for entry in &mut self.0 {
            entry.ids.clear();
            entry.members.clear();
            entry.open_parents.clear();
            entry.bound.iter_mut().for_each(|bound| bound.id = 0);
            entry.aliases.iter_mut().for_each(|alias| alias.id = 0);
        }
    }

    /// Begins to follow new rules, and forgets the rules and names that the options have released.
    fn bind_options(&mut self, source: &DatabaseSource) {
        let filtered = source.tables.iter().filter(|selection| selection.filter.is_some());
        let conditions = filtered.filter_map(|selection| selection.name()).map(Rule::Condition);
        let rules = Vec::from_iter(conditions.chain(source.excluded.iter().cloned().map(Rule::Exclusion)));

        self.0.retain(|entry| rules.contains(&entry.rule));
        for entry in &mut self.0 {
            entry.aliases.retain(|alias| match alias.copies {
                Some(copies) => source.requested_copies(&alias.name) <= copies,
                None => !entry.rule.is_overridden(source, &alias.name),
            });
        }
        for rule in rules {
            if self.0.iter().all(|entry| entry.rule != rule) {
                self.0.push(FollowedRule {
                    rule,
                    ids: BTreeSet::new(),
                    members: BTreeSet::new(),
                    open_parents: BTreeSet::new(),
                    aliases: Vec::new(),
                    bound: Vec::new(),
                });
            }
        }
    }
}

impl Rule {
    /// Whether the rule, as it is written, applies to this name. An exclusion does not apply to a table whose exact
    /// name is in the option `tables`.
    fn matches(&self, source: &DatabaseSource, table: &TableName) -> bool {
        match self {
            Self::Condition(origin) => origin == table,
            // The temporary table of a migration tool replaces its original, which can be a captured table.
            Self::Exclusion(exclusion) => exclusion.matches(table) && !source.names(table) && !is_scratch(table),
        }
    }

    /// Whether the user has chosen to capture a table with this name, even if it was excluded before.
    fn is_overridden(&self, source: &DatabaseSource, table: &TableName) -> bool {
        matches!(self, Self::Exclusion(_)) && source.has_decided(table) && !self.matches(source, table)
    }
}

impl FollowedRule {
    fn has_alias(&self, id: u32, table: &TableName) -> bool {
        self.aliases.iter().any(|alias| alias.name == *table || (id != 0 && alias.id == id))
    }

    fn existing_aliases(&self) -> impl Iterator<Item = &TableName> {
        self.aliases.iter().filter(|alias| !alias.is_gone).map(|alias| &alias.name)
    }

    /// Whether the rule applies to this name: as it is written, by an alias, or because the option `tables` still
    /// selects the table by its earlier name, for which the condition was written.
    fn applies_to_name(&self, source: &DatabaseSource, table: &TableName) -> bool {
        let is_selected_by_rule =
            matches!(&self.rule, Rule::Condition(origin) if source.selected_as(table) == Some(origin));
        self.rule.matches(source, table) || self.has_alias(0, table) || is_selected_by_rule
    }

    /// Updates `ids` and `members` to the tables in the catalog.
    fn follow_ids(&mut self, source: &DatabaseSource, catalog: &Catalog<'_>) {
        for (id, table) in &catalog.by_id {
            if self.applies_to_name(source, &table.name) {
                self.ids.insert(*id);
            }
        }

        let descendants = |ids: &BTreeSet<u32>| BTreeSet::from_iter(ids.iter().flat_map(|id| catalog.descendants(*id)));
        let attached = descendants(&self.ids);
        // A partition that was detached since the last call still has the hidden rows, so it gets the rule itself.
        self.ids.extend(self.members.difference(&attached));
        self.ids.retain(|id| catalog.by_id.get(id).is_some_and(|table| !self.rule.is_overridden(source, &table.name)));
        self.release_attached(source, catalog);

        self.members = descendants(&self.ids);
        self.members.retain(|id| catalog.by_id.get(id).is_some_and(|table| !table.is_selected));
    }

    /// Ends an exclusion for each table that has left it by name, and is a partition or a child of a captured table.
    /// Its rows are published from now on, so it does not wait for a decision when it is detached again.
    fn release_attached(&mut self, source: &DatabaseSource, catalog: &Catalog<'_>) {
        if !matches!(self.rule, Rule::Exclusion(_)) {
            return;
        }

        let is_released = |table: &&TableFacts| {
            !self.rule.matches(source, &table.name)
                && !source.captured_ancestors(catalog, table.id).is_empty()
                && catalog.ancestors(table.id).is_disjoint(&self.ids)
        };
        let tables = self.ids.iter().filter_map(|id| catalog.by_id.get(id).copied());
        let released = Vec::from_iter(tables.filter(is_released));
        for table in released {
            self.ids.remove(&table.id);
            self.aliases.retain(|alias| alias.name != table.name);
        }
    }

    /// Marks all aliases as gone, and then records the present names of the tables of the rule again.
    fn follow_names(&mut self, source: &DatabaseSource, catalog: &Catalog<'_>) {
        for alias in &mut self.aliases {
            alias.is_gone = true;
            // Only a dropped table stays known by the id in its alias. An existing one gets its id back below, under
            // its present name.
            if catalog.by_id.contains_key(&alias.id) {
                alias.id = 0;
            }
        }
        for table in Vec::from_iter(self.ids.iter().filter_map(|id| catalog.by_id.get(id))) {
            self.record_alias(source, table.id, &table.name);
        }
    }

    /// Ties the column names in a condition to the columns of each of its tables (`BoundCondition`), so that it
    /// survives their renames. A table that is new to the rule starts from the ties of the earlier table with its name,
    /// or else from the last ones.
    fn follow_columns(&mut self, source: &DatabaseSource, catalog: &Catalog<'_>) {
        let Rule::Condition(origin) = &self.rule else { return };
        let Some(text) = source.written_filter(origin) else { return };
        self.bound.retain(|bound| bound.text == *text);

        let mut existing = Vec::new();
        for table in self.ids.iter().filter_map(|id| catalog.by_id.get(id)) {
            let own = self.bound.iter().find(|bound| bound.id == table.id).cloned();
            let earlier = self.bound.iter().find(|bound| bound.table == table.name).or(self.bound.last());
            let mut bound = own.unwrap_or_else(|| BoundCondition::new(text, table, earlier));
            bound.follow(table);
            existing.push(bound);
        }
        if !existing.is_empty() {
            self.bound = existing;
        }
    }

    fn apply(&mut self, source: &DatabaseSource, change: &NameChange) {
        match change {
            NameChange::Exchange(one, other) if self.applies_to_name(source, one) => {
                self.record_exchange(source, other)
            }
            NameChange::Exchange(one, other) if self.applies_to_name(source, other) => {
                self.record_exchange(source, one)
            }
            NameChange::Rename { from, to } => {
                self.mark_aliases_gone(|name| name == from);
                if self.applies_to_name(source, from) || self.has_alias(0, to) {
                    self.record_alias(source, 0, to);
                }
            }
            NameChange::Create { table, .. } | NameChange::CreateLike { table, .. } if self.has_alias(0, table) => {
                self.record_alias(source, 0, table);
            }
            NameChange::Drop(table) => self.mark_aliases_gone(|name| name == table),
            NameChange::DropSchema(schema) => self.mark_aliases_gone(|name| name.schema == *schema),
            _ => {}
        }
    }

    /// Records that the table `name` has got the rows of a table to which the rule applies. The outbox need not wait,
    /// because rows that arrive by an exchange do not become events.
    fn record_exchange(&mut self, source: &DatabaseSource, name: &TableName) {
        if !self.rule.is_overridden(source, name) || source.is_outbox(name) {
            self.record_alias(source, 0, name);
            return;
        }
        let copies = Some(source.requested_copies(name));
        self.aliases.retain(|alias| alias.name != *name);
        self.aliases.push(Alias { name: name.clone(), id: 0, is_gone: false, copies });
    }

    /// Records the current name of a table to which the rule applies.
    fn record_alias(&mut self, source: &DatabaseSource, id: u32, name: &TableName) {
        if let Some(old) = self.aliases.iter_mut().find(|alias| alias.name == *name) {
            old.id = id;
            old.is_gone = false;
        } else if !self.rule.matches(source, name) && !self.rule.is_overridden(source, name) {
            self.aliases.push(Alias { name: name.clone(), id, is_gone: false, copies: None });
        }
    }

    fn mark_aliases_gone(&mut self, is_gone: impl Fn(&TableName) -> bool) {
        self.aliases.iter_mut().for_each(|alias| alias.is_gone |= is_gone(&alias.name));
    }

    /// Keeps only the newest `REMEMBERED_MAX` of the aliases that no table has now.
    fn forget_oldest(&mut self) {
        let mut newer = self.aliases.iter().filter(|alias| alias.is_gone).count();
        self.aliases.retain(|alias| {
            newer -= usize::from(alias.is_gone);
            !alias.is_gone || newer < REMEMBERED_MAX
        });
    }
}
