//! Finds the access rules that apply to a request, and decides whether they allow it.
//!
//! A rule allows or denies an operation to a *principal*, such as `User:ann`, on a resource with an exact name or a
//! prefix. As in Kafka, a denial wins. Every request is checked, and there can be 100,000 rules. So they are indexed by
//! principal and resource, and a decision reads only those that match both. It does not allocate.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use daybook_command::{Acl, Operation, PatternType, Permission, ResourceType};

const EVERY_USER: &str = "User:*";

/// Rules with the same principal and resource, each with its parsed host. `None` is every host.
type Rules = Vec<(Acl, Option<IpAddr>)>;
/// Keys are bytes because the search for prefixes cuts names inside of characters.
type ByName = BTreeMap<Vec<u8>, Rules>;
type Tables = BTreeMap<(ResourceType, PatternType), ByName>;

/// A set of rules. No map in it is empty and every list is sorted, so equal sets have equal representations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclIndex {
    /// If a reader holds the state while apply changes it, only the rules of the changed principals are copied.
    by_principal: BTreeMap<String, Arc<Tables>>,
    count: usize,
}

/// Who wants to do what with which type of resource.
#[derive(Clone, Copy, Debug)]
pub struct AclQuery<'a> {
    pub principal: &'a str,
    /// Further principals whose rules apply.
    pub roles: &'a [String],
    /// Further principals of which only the denials apply. For example, a user who acts as a role keeps its own
    /// denials. None of them is `principal` or among `roles`.
    pub restricted_as: &'a [String],
    /// In canonical form: not an IPv4-mapped IPv6 address.
    pub address: IpAddr,
    pub operation: Operation,
    pub resource_type: ResourceType,
}

impl AclIndex {
    /// What the rules say about the resource `name`; `None` if no rule applies.
    pub fn decide(&self, query: AclQuery<'_>, name: &str) -> Option<Permission> {
        let exact = self.tables(query, PatternType::Literal).filter_map(|table| table.get(name.as_bytes()));
        query.strictest(exact.chain(self.covering(query, name)))
    }

    /// Whether the operation is allowed on at least one possible name (KIP-679).
    pub fn allows_any(&self, query: AclQuery<'_>) -> bool {
        self.applicable(query).filter(|acl| acl.permission == Permission::Allow).any(|acl| {
            let decision = match acl.pattern {
                PatternType::Literal if acl.name == "*" => query.strictest(self.covering(query, "")),
                PatternType::Literal => self.decide(query, &acl.name),
                PatternType::Prefixed => query.strictest(self.covering(query, &acl.name)),
            };
            decision == Some(Permission::Allow)
        })
    }

    /// Whether the operation is denied on at least one possible name.
    pub fn denies_any(&self, query: AclQuery<'_>) -> bool {
        self.denials(query).next().is_some()
    }

    /// The rules that deny the operation on some name.
    pub fn denials(&self, query: AclQuery<'_>) -> impl Iterator<Item = &Acl> {
        self.applicable(query).filter(|acl| acl.permission == Permission::Deny)
    }

    /// Whether the operation is allowed on every possible name.
    pub fn allows_all(&self, query: AclQuery<'_>) -> bool {
        query.strictest(self.covering(query, "")) == Some(Permission::Allow) && !self.denies_any(query)
    }

    /// All rules, by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_principal.values().flat_map(|own| own.values()).flat_map(BTreeMap::values).flatten().map(|(acl, _)| acl)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let table = self.by_principal.get(&acl.principal).and_then(|own| own.get(&(acl.resource_type, acl.pattern)));
        table.and_then(|table| table.get(acl.name.as_bytes())).is_some_and(|rules| search(rules, acl).is_ok())
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn insert(&mut self, acl: &Acl) {
        let own = Arc::make_mut(self.by_principal.entry(acl.principal.clone()).or_default());
        let rules =
            own.entry((acl.resource_type, acl.pattern)).or_default().entry(acl.name.clone().into()).or_default();
        if let Err(at) = search(rules, acl) {
            rules.insert(at, (acl.clone(), acl.host.parse().ok().as_ref().map(IpAddr::to_canonical)));
            self.count += 1;
        }
    }

    pub(crate) fn remove(&mut self, acl: &Acl) -> Option<Acl> {
        let own = Arc::make_mut(self.by_principal.get_mut(&acl.principal)?);
        let table = own.get_mut(&(acl.resource_type, acl.pattern))?;
        let rules = table.get_mut(acl.name.as_bytes())?;
        let (removed, _) = rules.remove(search(rules, acl).ok()?);
        if rules.is_empty() {
            table.remove(acl.name.as_bytes());
        }
        own.retain(|_, table| !table.is_empty());
        if own.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
        self.count -= 1;
        Some(removed)
    }

    fn tables(&self, query: AclQuery<'_>, pattern: PatternType) -> impl Iterator<Item = &ByName> {
        let table = move |principal: &str| self.by_principal.get(principal)?.get(&(query.resource_type, pattern));
        let further = query.roles.iter().chain(query.restricted_as).map(String::as_str);
        [query.principal, EVERY_USER].into_iter().chain(further).filter_map(table)
    }

    /// The rules for all names that start with `prefix`.
    fn covering(&self, query: AclQuery<'_>, prefix: &str) -> impl Iterator<Item = &Rules> {
        let wildcard = self.tables(query, PatternType::Literal).filter_map(|table| table.get(b"*".as_slice()));
        wildcard
            .chain(self.tables(query, PatternType::Prefixed).flat_map(move |table| prefixes(table, prefix.as_bytes())))
    }

    fn applicable(&self, query: AclQuery<'_>) -> impl Iterator<Item = &Acl> {
        let tables = PatternType::ALL.iter().flat_map(move |pattern| self.tables(query, *pattern));
        tables.flat_map(BTreeMap::values).flatten().filter(move |rule| query.matches(rule)).map(|(acl, _)| acl)
    }
}

impl AclQuery<'_> {
    fn strictest<'r>(&self, rules: impl Iterator<Item = &'r Rules>) -> Option<Permission> {
        let permissions = rules.flatten().filter(|rule| self.matches(rule)).map(|(acl, _)| acl.permission);
        permissions.max_by_key(|permission| *permission == Permission::Deny)
    }

    /// As in Kafka, only a rule that allows implies other operations.
    fn matches(&self, (acl, host): &(Acl, Option<IpAddr>)) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let has_operation = match (acl.operation, self.operation) {
            (All, _) => true,
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => {
                acl.permission == Permission::Allow
            }
            (granted, requested) => granted == requested,
        };
        let applies = acl.permission == Permission::Deny || !self.restricted_as.contains(&acl.principal);
        has_operation && applies && host.is_none_or(|host| host == self.address)
    }
}

fn search(rules: &Rules, acl: &Acl) -> Result<usize, usize> {
    rules.binary_search_by(|(other, _)| other.cmp(acl))
}

/// The values of the keys that are prefixes of `name`. Such a key is also a prefix of every key between itself and `name`,
/// so the search can continue from what `name` has in common with its predecessor.
fn prefixes<'t>(table: &'t ByName, mut name: &[u8]) -> impl Iterator<Item = &'t Rules> {
    std::iter::from_fn(move || {
        loop {
            let (key, rules) = table.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
            let shared = key.iter().zip(name).take_while(|(a, b)| a == b).count();
            if shared == key.len() {
                name = &name[..shared.checked_sub(1)?];
                return Some(rules);
            }
            name = &name[..shared];
        }
    })
}
