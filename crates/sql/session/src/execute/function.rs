//! CREATE FUNCTION and CREATE AGGREGATE.

use std::sync::Arc;

use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind};
use daybook_query::{CreateFunction, SqlError};
use daybook_sql_catalog::stored_text;

use crate::Answer;
use crate::execute::define::refuse_system_name;
use crate::session::Session;

impl Session {
    pub(super) async fn create_function(&mut self, function: &CreateFunction) -> Result<Answer, SqlError> {
        refuse_system_name(&function.name)?;

        let kind = DefinitionKind::Function;
        let name = CreateFunction::definition_name(&function.name);
        let replaced = self.definitions().get(&name).filter(|found| function.or_replace && found.kind == kind).cloned();
        let replaced = replaced.map(|found| found.function().cloned()).transpose()?;

        let names = Arc::new(self.names());
        let checked = function.check(replaced.as_deref(), &self.context().with_names(Arc::clone(&names) as _));
        checked.map_err(|error| SqlError { position: None, ..names.record_denial(error) })?;
        self.authorize_inputs(names.uses().reads)?;

        let tag = if function.is_aggregate() { "CREATE AGGREGATE" } else { "CREATE FUNCTION" };
        let text = stored_text(&function.text(), function.scope());
        let uses = names.uses().definitions;
        match replaced {
            Some(_) => self.alter(AlterDefinition { kind, name, text, uses }, tag).await,
            None => self.create(CreateDefinition { kind, name, text, uses }, false, tag, None).await,
        }
    }
}
