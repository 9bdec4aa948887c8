//! Finds the columns that each generated column of a MySQL table reads.
//!
//! If `email` is masked, then a column that is generated as `lower(email)` would reveal it. So the source withholds a
//! generated column together with its inputs.
//!
//! A user *masks* a column in the options of the source, to keep its real values out of the records.

use daybook_connector_statements::source::GeneratedColumn;

use crate::table_definitions::{CatalogColumn, CatalogTable};

pub(crate) fn of_table(table: &CatalogTable) -> Vec<GeneratedColumn> {
    let generated = |column: &CatalogColumn| {
        let inputs = table.columns.iter().filter(|input| mentions(&column.attributes.generation, &input.name));
        GeneratedColumn {
            number: 0,
            name: column.name.clone(),
            inputs: inputs.map(|input| input.name.clone()).collect(),
        }
    };
    table.columns.iter().filter(|column| !column.attributes.generation.is_empty()).map(generated).collect()
}

/// MySQL shows an expression with a backslash before each quote, so it cannot be split into tokens. It can also show the
/// bytes of a name as Latin-1. In doubt, the column counts as mentioned.
fn mentions(expression: &str, column: &str) -> bool {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let expression = expression.to_lowercase().replace('\\', "");
    [column.to_owned(), column.bytes().map(char::from).collect()].iter().any(|name| {
        let name = name.to_lowercase().replace('\\', "").replace('`', "``");
        expression.match_indices(&name).any(|(at, _)| {
            let is_in_other_word = expression[..at].ends_with(|last| is_word(last) || matches!(last, '.' | '\''));
            !is_in_other_word && !expression[at + name.len()..].starts_with(|next| is_word(next) || next == '(')
        })
    })
}
