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

use sqlparser::tokenizer::Token;

use crate::cursor::{Cursor, quoted};
use crate::options::Options;
use crate::{SourceDefinition, SourceError, TableName, TableSelection};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceStatement {
    Create { definition: Box<SourceDefinition>, if_not_exists: bool },
    Alter { name: String, alteration: Alteration },
    Drop { name: String, if_exists: bool },
}

/// What changes of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alteration {
    AddTable(TableSelection),
    DropTable(TableName),
    /// Its rows are told again.
    CopyTable(TableName),
    Set(Vec<(String, String)>),
    Pause,
    Resume,
}

impl SourceStatement {
    /// Reads one statement. Places in errors are characters of `text`.
    pub fn parse(text: &str) -> Result<Self, SourceError> {
        let cursor = &mut Cursor::new(text)?;
        let statement = if cursor.take_words(&["CREATE", "SOURCE"]) {
            create(cursor)?
        } else if cursor.take_words(&["ALTER", "SOURCE"]) {
            Self::Alter { name: cursor.identifier()?, alteration: alteration(cursor)? }
        } else if cursor.take_words(&["DROP", "SOURCE"]) {
            let if_exists = cursor.take_words(&["IF", "EXISTS"]);
            Self::Drop { if_exists, name: cursor.identifier()? }
        } else {
            return Err(cursor.unexpected("CREATE SOURCE, ALTER SOURCE or DROP SOURCE"));
        };
        cursor.take(&Token::SemiColon);
        cursor.expect_end()?;
        Ok(statement)
    }
}

impl SourceDefinition {
    /// Reads what `text` wrote.
    pub fn parse(text: &str) -> Result<Self, SourceError> {
        match SourceStatement::parse(text)? {
            SourceStatement::Create { definition, .. } => Ok(*definition),
            _ => Err(SourceError::new("the statement is not a CREATE SOURCE")),
        }
    }

    pub fn altered(&self, alteration: &Alteration) -> Result<Self, SourceError> {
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
                let error = SourceError::new(format!("source {} does not list the table {name}", self.name));
                let listed: Vec<_> = self.tables.iter().map(TableSelection::to_string).collect();
                let taken = if listed.is_empty() { "no tables".to_owned() } else { listed.join(", ") };
                Err(error.hint(format!("The source captures {taken}. Use SET (tables = '…') to replace the list.")))
            }
            Alteration::CopyTable(name) if !self.takes(name) => {
                let error = SourceError::new(format!("the source {} does not capture {name}", self.name));
                Err(error.hint(format!("ALTER SOURCE {} ADD TABLE {name}", quoted(&self.name))))
            }
            Alteration::CopyTable(name) => {
                let all = self.copied_again.iter().chain([name]).map(TableName::to_string);
                self.with("copied_again", Some(all.collect::<Vec<_>>().join(", ")))
            }
            Alteration::Set(options) => {
                let mut altered = self.clone();
                for (option, value) in options {
                    if ["slot", "outbox_messages", "snapshot"].contains(&option.as_str()) {
                        let what = format!("{option} can't be changed after the source is created");
                        return Err(SourceError::new(what).hint("Drop the source and create it again."));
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

fn create(cursor: &mut Cursor<'_>) -> Result<SourceStatement, SourceError> {
    let if_not_exists = cursor.take_words(&["IF", "NOT", "EXISTS"]);
    let name = cursor.identifier()?;
    cursor.expect_words(&["FROM"])?;
    let at = cursor.at();
    if !cursor.take_words(&["POSTGRES"]) && !cursor.take_words(&["POSTGRESQL"]) {
        return Err(SourceError::new("only sources FROM POSTGRES are supported").at(at));
    }
    let mut options = Options::default();
    for (name, value, at) in read_options(cursor)? {
        if options.contains(&name) {
            return Err(SourceError::new(format!("the option {name} is given twice")).at(at));
        }
        options.set(&name, value).map_err(|error| error.at(at))?;
    }
    let definition = Box::new(SourceDefinition::of(&name, options).map_err(|error| error.at(at))?);
    Ok(SourceStatement::Create { definition, if_not_exists })
}

fn alteration(cursor: &mut Cursor<'_>) -> Result<Alteration, SourceError> {
    if cursor.take_words(&["ADD", "TABLE"]) {
        Ok(Alteration::AddTable(TableSelection::read(cursor)?))
    } else if cursor.take_words(&["DROP", "TABLE"]) {
        Ok(Alteration::DropTable(TableName::read(cursor)?))
    } else if cursor.take_words(&["COPY", "TABLE"]) {
        Ok(Alteration::CopyTable(TableName::read(cursor)?))
    } else if cursor.take_words(&["SET"]) {
        let options = read_options(cursor)?.into_iter().map(|(name, value, _)| (name, value));
        Ok(Alteration::Set(options.collect()))
    } else if cursor.take_words(&["PAUSE"]) {
        Ok(Alteration::Pause)
    } else if cursor.take_words(&["RESUME"]) {
        Ok(Alteration::Resume)
    } else {
        Err(cursor.unexpected("ADD TABLE, DROP TABLE, COPY TABLE, SET, PAUSE or RESUME"))
    }
}

/// Names, values, and where they stand.
fn read_options(cursor: &mut Cursor<'_>) -> Result<Vec<(String, String, usize)>, SourceError> {
    let mut options = Vec::new();
    cursor.expect(&Token::LParen)?;
    while !cursor.take(&Token::RParen) {
        let at = cursor.at();
        let name = cursor.identifier()?;
        cursor.take(&Token::Eq);
        options.push((name, cursor.value()?, at));
        if !cursor.take(&Token::Comma) {
            cursor.expect(&Token::RParen)?;
            break;
        }
    }
    Ok(options)
}
