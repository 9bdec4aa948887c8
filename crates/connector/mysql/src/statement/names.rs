//! Finds the tables and columns that a statement in MySQL's binlog creates, renames and drops, and whether it changes
//! grants.
//!
//! MySQL identifies tables and columns only by their names. The source follows these changes, so that a renamed table
//! keeps its topic, and a renamed column keeps its mask.
//!
//! [`Tokens`] is a cursor over the tokens of a statement. Its methods take a list of alternative keywords, separated by
//! spaces: `eat("TABLE TABLES")` consumes the next token if it is either word, `eat_all` repeats that, `has` looks for
//! one in the rest, and `skip_past` moves behind one. `clauses` splits the rest at the commas outside parentheses.
//! MariaDB allows the prefix `SET STATEMENT … FOR`, which is skipped.

use daybook_connector_statements::source::{GeneratedColumn, NameChange, TableName};

use super::tokens::{Token, Tokens, tokenize};

/// The reserved words with which a clause begins that does not define a column.
pub(super) const NOT_COLUMNS: &str = "PRIMARY INDEX KEY UNIQUE FULLTEXT SPATIAL FOREIGN CONSTRAINT CHECK PARTITION";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// In the order in which they take effect.
    pub changes: Vec<NameChange>,
    /// The statement does nothing if this table exists.
    pub unless_exists: Option<TableName>,
    pub changes_grants: bool,
}

impl Names {
    /// Finds how a statement changes the names of tables and columns. With `folds_names`, the server stores the names
    /// of tables in lower case.
    pub fn parse(text: &str, database: &str, folds_names: bool) -> Self {
        let mut reader = Reader { names: Self::default(), folds_names };
        reader.statement(Tokens { rest: &tokenize(text), database });
        reader.names
    }
}

struct Reader {
    names: Names,
    folds_names: bool,
}

impl Reader {
    fn statement(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        if tokens.eat("SET") {
            if !tokens.eat("STATEMENT") {
                self.names.changes_grants = tokens.has("ROLE");
                return None;
            }
            tokens.skip_past("FOR");
        }
        let verb = tokens.name()?.to_ascii_uppercase();
        tokens.eat_all("OR REPLACE ONLINE IGNORE");

        match verb.as_str() {
            "CREATE" if tokens.eat("TABLE") => self.create(tokens)?,
            "ALTER" if tokens.eat("TABLE") => self.alter(tokens)?,
            "RENAME" if tokens.eat("TABLE TABLES") => {
                for mut pair in tokens.clauses() {
                    pair.eat_all("IF EXISTS");
                    let from = self.table(&mut pair)?;
                    pair.skip_past("TO");
                    let to = self.table(&mut pair)?;
                    self.names.changes.push(NameChange::Rename { from, to });
                }
            }
            "DROP" if tokens.eat("TABLE TABLES") => {
                for mut listed in tokens.clauses() {
                    listed.eat_all("IF EXISTS");
                    let table = self.table(&mut listed)?;
                    self.names.changes.push(NameChange::Drop(table));
                }
            }
            "DROP" if tokens.eat("DATABASE SCHEMA") => {
                tokens.eat_all("IF EXISTS");
                let schema = self.stored(tokens.name()?);
                self.names.changes.push(NameChange::DropSchema(schema));
            }
            "GRANT" | "REVOKE" => self.names.changes_grants = true,
            "FLUSH" | "DROP" | "ALTER" => self.names.changes_grants = tokens.has("PRIVILEGES ROLE"),
            _ => {}
        }
        Some(())
    }

    fn create(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        let is_conditional = tokens.eat_all("IF NOT EXISTS");
        let table = self.table(&mut tokens)?;
        self.names.unless_exists = is_conditional.then(|| table.clone());

        // What follows the closing parenthesis stays in the last clause.
        if let [Token::Symbol('('), rest @ ..] = tokens.rest {
            tokens.rest = rest;
        }
        let generated = generated_columns(&table, tokens.clauses());
        let change = if tokens.eat("LIKE") {
            NameChange::CreateLike { table, like: self.table(&mut tokens)? }
        } else {
            let column =
                |mut clause: Tokens<'_>| Some(if clause.eat(NOT_COLUMNS) { None } else { clause.name() }?.to_owned());
            NameChange::Create { table, columns: tokens.clauses().filter_map(column).collect() }
        };
        self.names.changes.push(change);
        self.names.changes.extend(generated);
        Some(())
    }

    fn alter(&mut self, mut tokens: Tokens<'_>) -> Option<()> {
        tokens.eat_all("IF EXISTS");
        let table = self.table(&mut tokens)?;
        if tokens.eat("WAIT") {
            tokens.name();
        }
        tokens.eat("NOWAIT");

        let mut changes = Vec::new();
        let mut of_table = Vec::new();
        for clause in tokens.clauses() {
            changes.extend(column_change(clause));
            of_table.extend(self.table_change(&table, clause));
        }
        let generated = generated_columns(&table, tokens.clauses().filter_map(definitions).flat_map(Tokens::clauses));
        self.names.changes.extend((!changes.is_empty()).then_some(NameChange::Columns { table, changes }));
        self.names.changes.extend(generated);
        self.names.changes.extend(of_table);
        Some(())
    }

    fn table_change(&self, table: &TableName, mut clause: Tokens<'_>) -> Option<NameChange> {
        if clause.eat("RENAME") && !clause.eat("COLUMN INDEX KEY") {
            clause.eat("TO AS");
            return Some(NameChange::Rename { from: table.clone(), to: self.table(&mut clause)? });
        }
        let moves_rows = clause.eat("EXCHANGE CONVERT") && clause.skip_past("TABLE");
        Some(NameChange::Exchange(table.clone(), self.table(&mut clause).filter(|_| moves_rows)?))
    }

    fn table(&self, tokens: &mut Tokens<'_>) -> Option<TableName> {
        let TableName { schema, table } = tokens.table()?;
        Some(TableName { schema: self.stored(&schema), table: self.stored(&table) })
    }

    fn stored(&self, name: &str) -> String {
        if self.folds_names { name.to_lowercase() } else { name.to_owned() }
    }
}

/// The old name, and the new one unless the column is dropped.
fn column_change(mut clause: Tokens<'_>) -> Option<(String, Option<String>)> {
    let drops = clause.eat("DROP");
    let is_change = if drops {
        !clause.eat(NOT_COLUMNS)
    } else {
        clause.eat("CHANGE") || (clause.eat("RENAME") && clause.eat("COLUMN"))
    };

    clause.eat_all("COLUMN IF EXISTS");
    let old = clause.name().filter(|_| is_change)?.to_owned();
    clause.eat("TO");
    Some((old, if drops { None } else { Some(clause.name()?.to_owned()) }))
}

/// The definitions of columns in a clause of `ALTER TABLE`.
fn definitions(mut clause: Tokens<'_>) -> Option<Tokens<'_>> {
    let has_old_name = clause.eat("CHANGE");
    if !has_old_name && !clause.eat("ADD MODIFY") {
        return None;
    }

    clause.eat_all("COLUMN IF NOT EXISTS");
    if has_old_name {
        clause.name();
    }
    if let [Token::Symbol('('), listed @ .., Token::Symbol(')')] = clause.rest {
        clause.rest = listed;
    }
    Some(clause)
}

fn generated_columns<'a>(table: &TableName, definitions: impl Iterator<Item = Tokens<'a>>) -> Option<NameChange> {
    let columns = Vec::from_iter(definitions.filter_map(generated_column));
    (!columns.is_empty()).then(|| NameChange::Generated { table: table.clone(), columns })
}

/// Reads `name type … AS (expression) …`.
fn generated_column(mut definition: Tokens<'_>) -> Option<GeneratedColumn> {
    let name = definition.name()?.to_owned();
    let start = definition.rest.windows(2).position(|pair| pair[0].is("AS") && pair[1] == Token::Symbol('('))?;

    let mut inputs = Vec::new();
    let mut depth = 0;
    for pair in definition.rest[start + 1..].windows(2) {
        match pair {
            [Token::Symbol('('), _] => depth += 1,
            [Token::Symbol(')'), _] if depth == 1 => break,
            [Token::Symbol(')'), _] => depth -= 1,
            [_, Token::Symbol('(')] => {}
            [Token::Word(word), _] => inputs.push((*word).to_owned()),
            [Token::QuotedName(word), _] => inputs.push(word.clone()),
            _ => {}
        }
    }
    Some(GeneratedColumn { number: 0, name, inputs })
}

#[cfg(test)]
mod tests;
