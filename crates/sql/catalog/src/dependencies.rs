//! Finds the definitions that use one, and those that its change can affect, without searching all of them each time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_connector_statements::sink::sink_of_view;

use crate::{CatalogItem, SqlCatalog};

/// By the name of a definition, those that depend directly on it.
pub(crate) type Users = BTreeMap<String, Vec<Arc<CatalogItem>>>;

impl SqlCatalog {
    /// The definitions that depend directly on `name`, in ascending order of their names.
    pub fn users<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<CatalogItem>> + use<'a> {
        let all = self.users.get_or_init(|| {
            let mut users = Users::new();
            for item in self.all() {
                for used in BTreeSet::from_iter(&item.uses) {
                    users.entry(used.clone()).or_default().push(Arc::clone(item));
                }
            }
            Arc::new(users)
        });
        all.get(name).into_iter().flatten()
    }

    /// `names`, and the definitions that a chain of dependencies in either direction connects with one of them. A change
    /// of `names` leaves the inputs, the readers and the meaning of all other definitions as they are.
    pub fn connected_with<'a>(&'a self, names: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
        let mut neighbors = BTreeMap::<&str, Vec<&str>>::new();
        for item in self.all() {
            let source = item.captured().and_then(|table| self.source_of(table));
            let inputs = self.inputs_of(item).chain(source).map(|input| input.name.as_str());
            for other in inputs.chain(item.future_name()).chain(sink_of_view(&item.name)) {
                neighbors.entry(&item.name).or_default().push(other);
                neighbors.entry(other).or_default().push(&item.name);
            }
        }

        let mut found = BTreeSet::new();
        let mut ahead = Vec::from_iter(names);
        while let Some(name) = ahead.pop() {
            found.insert(name);
            ahead.extend(neighbors.remove(name).unwrap_or_default());
        }
        found
    }
}
