//! Finds the definition of the source that a statement names, and the interface of the service that runs sources. The
//! statements for sources and sinks share these lookups and their error messages.
//!
//! A *source* copies data from another system. Most kinds read the tables of a database. A *mirror* instead copies
//! topics or streams unchanged, until `PROMOTE` ends it.

use std::sync::Arc;

use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_connector_statements::source::{SourceControl, SourceDefinition, SourceState};
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::Lsn;

use crate::context::define_error::refusal;
use crate::context::engine_context::EngineContext;

/// Returns the definition of the source `name`, and the LSN of its last change.
pub(crate) fn defined_source(shared: &EngineContext, name: &str) -> Result<(SourceDefinition, Lsn), SqlError> {
    match shared.definitions().get(name) {
        Some(found) if found.kind == DefinitionKind::Source => Ok((
            found
                .source(&shared.options.source_kinds)
                .cloned()
                .map_err(|error| SqlError::internal(error.to_string()))?,
            found.altered,
        )),
        Some(found) => Err(refusal(&DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() })),
        None => Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("source \"{name}\" does not exist"))),
    }
}

pub(super) fn refuse_mirror(shared: &EngineContext, name: &str, statement: &str) -> Result<(), SqlError> {
    let (SourceDefinition { kind, .. }, _) = defined_source(shared, name)?;
    if !kind.has_tables() {
        return Err(SqlError::unsupported(format!("{statement} does not support a source FROM {kind}")).with_hint(
            "daybook.sources shows its state and lag, and ALTER SOURCE … PROMOTE waits for the end of a mirror",
        ));
    }
    Ok(())
}

pub(super) fn source_control(shared: &EngineContext) -> Result<Arc<dyn SourceControl>, SqlError> {
    shared.sources.clone().ok_or_else(|| SqlError::unsupported("sources are not available on this server"))
}

pub(super) fn explained(state: &SourceState) -> Option<String> {
    state.reason().map(|(reason, remedy)| remedy.map_or(reason.to_owned(), |remedy| format!("{reason}. {remedy}")))
}
