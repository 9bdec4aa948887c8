//! SQL definitions by name, the schema `public`, and the former names of connectors. The last two are stored only once
//! they were changed.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, get_meta, put_or_remove, scan};
use crate::definition::{Definition, Definitions, FormerNames, PUBLIC_SCHEMA};

const PUBLIC_SCHEMA_KEY: &str = "public schema";
const FORMER_NAMES_KEY: &str = "former names";

pub(super) struct DefinitionsKind;

impl Kind for DefinitionsKind {
    fn name(&self) -> &'static str {
        "definitions"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let mut all = Vec::new();
        scan(kv, Space::Definitions, |name: String, value| Definition::decode(name, value).map(|each| all.push(each)))?;
        let public = get_meta(kv, PUBLIC_SCHEMA_KEY, |value| Definition::decode(PUBLIC_SCHEMA.to_owned(), value))?;
        let former_names = get_meta(kv, FORMER_NAMES_KEY, FormerNames::decode)?.unwrap_or_default();

        state.derived.definitions.send_replace(Arc::new(Definitions::from_stored(all, public, former_names)));
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let definitions = state.definitions();
        for name in std::mem::take(&mut state.changed.definitions) {
            let value = definitions.get(&name).map(|definition| definition.encode());
            content.ops.push(put_or_remove(Space::Definitions, &name, value));
        }

        if std::mem::take(&mut state.changed.has_definition_values) {
            let values = single_values(&definitions);
            content.ops.extend(values.map(|(key, value)| put_or_remove(Space::Meta, &key.to_owned(), value)));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let definitions = state.definitions();
        definitions.all().for_each(|definition| (definition.name.encode(), definition.encode()).hash(out));
        single_values(&definitions).into_iter().filter_map(|(_, value)| value).for_each(|value| value.hash(out));
    }
}

/// The keys in the space `meta`, each with its value unless that is the initial one.
fn single_values(definitions: &Definitions) -> [(&'static str, Option<Bytes>); 2] {
    let initial = Definitions::default();
    let public = definitions.public_schema();
    let former_names = definitions.former_names();
    [
        (PUBLIC_SCHEMA_KEY, (public != initial.public_schema()).then(|| public.encode())),
        (FORMER_NAMES_KEY, (former_names != initial.former_names()).then(|| former_names.encode())),
    ]
}
