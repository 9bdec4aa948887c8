//! Reads the statements about sources.
//!
//! ```sql
//! CREATE SOURCE [IF NOT EXISTS] name FROM POSTGRES (option = value, …);
//! ALTER SOURCE name ADD TABLE shop.orders [(column, …)] [WHERE (…)];
//! ALTER SOURCE name DROP TABLE shop.orders;
//! ALTER SOURCE name COPY TABLE shop.orders;
//! ALTER SOURCE name SET (option = value, …);
//! ALTER SOURCE name PAUSE | RESUME;
//! DROP SOURCE [IF EXISTS] name;
//! ```

use daybook_options::{ConnectorOptions, read_options};
use daybook_text::{Token, TokenCursor, quoted, sqlstate, tokenize};

use crate::options::known;
use crate::{SourceDefinition, SqlError, TableName, TableSelection};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceStatement {
    Create { definition: Box<SourceDefinition>, if_not_exists: bool },
    Alter { name: String, alteration: Alteration },
    Drop { name: String, if_exists: bool },
}

/// A change to a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alteration {
    AddTable(TableSelection),
    DropTable(TableName),
    /// Copy the table's rows again.
    CopyTable(TableName),
    Set(Vec<(String, String)>),
    Pause,
    Resume,
}

impl SourceStatement {
    /// Parses one statement. Error positions are character offsets in `text`.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        // Inside a statement, an invalid option is reported as a syntax error.
        Self::read(&mut TokenCursor::new(text, &tokens))
            .map_err(|error| SqlError { sqlstate: sqlstate::SYNTAX_ERROR, ..error })
    }

    fn read(cursor: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let statement = if cursor.accept(&["CREATE", "SOURCE"]) {
            create(cursor)?
        } else if cursor.accept(&["ALTER", "SOURCE"]) {
            Self::Alter { name: cursor.identifier()?, alteration: alteration(cursor)? }
        } else if cursor.accept(&["DROP", "SOURCE"]) {
            let if_exists = cursor.accept(&["IF", "EXISTS"]);
            Self::Drop { if_exists, name: cursor.identifier()? }
        } else {
            return Err(cursor.unexpected("CREATE SOURCE, ALTER SOURCE or DROP SOURCE"));
        };
        cursor.accept_token(&Token::SemiColon);
        cursor.expect_end()?;
        Ok(statement)
    }
}

impl SourceDefinition {
    /// Parses the output of the `text` method.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        match SourceStatement::parse(text)? {
            SourceStatement::Create { definition, .. } => Ok(*definition),
            _ => Err(SqlError::invalid_parameter("the statement is not a CREATE SOURCE")),
        }
    }

    pub fn altered(&self, alteration: &Alteration) -> Result<Self, SqlError> {
        match alteration {
            Alteration::AddTable(selection) => {
                let mut tables = self.tables.clone();
                let name = selection.name();
                tables.retain(|table| name.is_none() || table.name() != name);
                tables.push(selection.clone());
                self.with_tables(&tables)
            }
            Alteration::DropTable(name) => {
                let (gone, kept): (Vec<_>, Vec<_>) =
                    self.tables.iter().cloned().partition(|table| table.name().as_ref() == Some(name));
                if !gone.is_empty() {
                    return self.with_tables(&kept);
                }
                let error = SqlError::invalid_parameter(format!("source {} does not list the table {name}", self.name));
                let listed: Vec<_> = self.tables.iter().map(TableSelection::to_string).collect();
                let taken = if listed.is_empty() { "no tables".to_owned() } else { listed.join(", ") };
                Err(error
                    .with_hint(format!("The source captures {taken}. Use SET (tables = '…') to replace the list.")))
            }
            Alteration::CopyTable(name) if !self.takes(name) => {
                let error = SqlError::invalid_parameter(format!("the source {} does not capture {name}", self.name));
                Err(error.with_hint(format!("ALTER SOURCE {} ADD TABLE {name}", quoted(&self.name))))
            }
            Alteration::CopyTable(name) => {
                let all = self.copied_again.iter().chain([name]).map(TableName::to_string);
                self.with("copied_again", Some(all.collect::<Vec<_>>().join(", ")))
            }
            Alteration::Set(options) => {
                let mut altered = self.clone();
                for (option, value) in options {
                    if ["slot", "outbox_messages", "snapshot", "format"].contains(&option.as_str()) {
                        let what = format!("{option} can't be changed after the source is created");
                        return Err(SqlError::invalid_parameter(what).with_hint("Drop the source and create it again."));
                    }
                    altered = altered.with(option, Some(value.clone()))?;
                }
                Ok(altered)
            }
            Alteration::Pause => self.with("paused", Some("true".to_owned())),
            Alteration::Resume => self.with("paused", None),
        }
    }
}

fn create(cursor: &mut TokenCursor<'_>) -> Result<SourceStatement, SqlError> {
    let if_not_exists = cursor.accept(&["IF", "NOT", "EXISTS"]);
    let name = cursor.identifier()?;
    cursor.expect("FROM")?;
    let at = cursor.position();
    if !cursor.accept(&["POSTGRES"]) && !cursor.accept(&["POSTGRESQL"]) {
        return Err(SqlError::invalid_parameter("only sources FROM POSTGRES are supported").at(at));
    }
    let mut options = ConnectorOptions::default();
    for (name, value, at) in read_options(cursor)? {
        options.insert(known(&name).map_err(|error| error.at(at))?, value);
    }
    let definition = Box::new(SourceDefinition::of(&name, options).map_err(|error| error.at(at))?);
    Ok(SourceStatement::Create { definition, if_not_exists })
}

fn alteration(cursor: &mut TokenCursor<'_>) -> Result<Alteration, SqlError> {
    if cursor.accept(&["ADD", "TABLE"]) {
        Ok(Alteration::AddTable(TableSelection::read(cursor)?))
    } else if cursor.accept(&["DROP", "TABLE"]) {
        Ok(Alteration::DropTable(TableName::read(cursor)?))
    } else if cursor.accept(&["COPY", "TABLE"]) {
        Ok(Alteration::CopyTable(TableName::read(cursor)?))
    } else if cursor.accept(&["SET"]) {
        let options = read_options(cursor)?.into_iter().map(|(name, value, _)| (name, value));
        Ok(Alteration::Set(options.collect()))
    } else if cursor.accept(&["PAUSE"]) {
        Ok(Alteration::Pause)
    } else if cursor.accept(&["RESUME"]) {
        Ok(Alteration::Resume)
    } else {
        Err(cursor.unexpected("ADD TABLE, DROP TABLE, COPY TABLE, SET, PAUSE or RESUME"))
    }
}
