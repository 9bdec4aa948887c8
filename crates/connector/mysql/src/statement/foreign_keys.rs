//! Parses the foreign keys in the result of MySQL's `SHOW CREATE TABLE`.
//!
//! The source must know the keys with `CASCADE` or `SET NULL`, because the binlog omits the changes that they make.
//! MariaDB shows these actions in `information_schema` only to users who may write.

use daybook_connector_statements::source::TableName;

use super::tokens::{Token, Tokens, tokenize};
use crate::foreign_keys::{Action, ForeignKey};

/// The keys that change the rows of `table`, whose definition is `text`.
pub(crate) fn foreign_keys(table: &TableName, text: &str) -> Vec<ForeignKey> {
    let mut tokens = Tokens { rest: &tokenize(text), database: &table.schema };
    let mut keys = Vec::new();
    while tokens.skip_past("FOREIGN") {
        keys.extend(read_key(table, &mut tokens).filter(ForeignKey::has_action));
    }
    keys
}

fn read_key(child: &TableName, tokens: &mut Tokens<'_>) -> Option<ForeignKey> {
    tokens.eat("KEY");
    let columns = read_names(tokens)?;
    tokens.eat("REFERENCES");
    let parent = tokens.table()?;
    let parent_columns = read_names(tokens)?;

    let mut on_delete = None;
    let mut on_update = None;
    while tokens.eat("ON") {
        let action = if tokens.name()? == "DELETE" { &mut on_delete } else { &mut on_update };
        if tokens.eat("CASCADE") {
            *action = Some(Action::Cascade);
        } else if tokens.eat("SET") && tokens.eat("NULL") {
            *action = Some(Action::SetNull);
        }
        tokens.eat_all("RESTRICT NO ACTION DEFAULT");
    }
    Some(ForeignKey { child: child.clone(), columns, parent, parent_columns, on_delete, on_update })
}

/// Reads `(a, b)`.
fn read_names(tokens: &mut Tokens<'_>) -> Option<Vec<String>> {
    let mut names = Vec::new();
    while matches!(tokens.rest.split_off_first()?, Token::Symbol('(' | ',')) {
        names.push(tokens.name()?.to_owned());
    }
    Some(names)
}
