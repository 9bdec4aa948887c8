//! Parses the statements about sources, and applies `ALTER SOURCE` to a definition. A *source* copies the data of
//! another system into the log. The log stores it as the text of its statement, which is parsed here too.
//!
//! ```sql
//! CREATE SOURCE [IF NOT EXISTS] name FROM kind [CONNECTION c] (option = value, …) [FOR ALL TABLES | FOR SCHEMAS (name, …)];
//! ALTER SOURCE name CREATE TABLES;
//! ALTER SOURCE name ADD TABLE shop.orders [(column, …)] [WHERE (…)];
//! ALTER SOURCE name DROP TABLE shop.orders;
//! ALTER SOURCE name COPY TABLE shop.orders;
//! ALTER SOURCE name SET [CONNECTION c] (option = value, …);
//! ALTER SOURCE name PAUSE | RESUME | PROMOTE [FORCE];
//! DROP SOURCE [IF EXISTS] name;
//! PREVIEW SOURCE FROM kind [CONNECTION c] (option = value, …);
//! ```
//!
//! `SourceDefinition` (in `definition.rs`) has the name, the kind and the options as texts. `with` returns a copy in
//! which one option is set or removed. `PAUSE`, `COPY TABLE` and `PROMOTE` are stored as options too.
//! `DatabaseSource::of` parses the options of a source that captures a database. A *mirror* copies a Kafka cluster or
//! an event store instead, and to *promote* it ends the copying for good, so that clients can write to its topics. The
//! *first name* of a source is the one with which it was created.

use daybook_text::{Token, TokenCursor, quoted, sqlstate, tokenize};

use crate::options::{
    ConnectorOptions, FIRST_NAME_OPTION, USING_OPTION, read_connector_options, refuse_encrypted,
    refuse_redirected_secrets,
};
use crate::source::kind::{ADDRESS_OPTIONS, FIXED};
use crate::source::{
    DatabaseSource, Promotion, SourceDefinition, SourceInput, SourceKind, SqlError, TableName, TableSelection,
};

/// The name of the source in `PREVIEW SOURCE`. Its prefix is reserved, so no stored position belongs to it.
pub(super) const PREVIEW_NAME: &str = "pg_preview";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceStatement {
    /// Connects as this source would, and lists its tables. It creates nothing.
    Preview(Box<SourceDefinition>),
    /// `with_tables`: also create a SQL table for each captured table.
    Create {
        definition: Box<SourceDefinition>,
        if_not_exists: bool,
        with_tables: bool,
    },
    /// Create the SQL tables that are missing.
    CreateTables {
        name: String,
    },
    Alter {
        name: String,
        alteration: Alteration,
    },
    Drop {
        name: String,
        if_exists: bool,
    },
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
    /// Also cancels a requested promotion.
    Resume,
    /// With `force`, the source does not read to the upstream end first.
    Promote {
        force: bool,
    },
}

impl SourceStatement {
    /// Parses one statement, which can create a source of `kinds`. Error positions are character offsets in `text`.
    pub fn parse(text: &str, kinds: &[SourceKind]) -> Result<Self, SqlError> {
        let statement = Self::parse_trusted(text, kinds)?;
        match &statement {
            Self::Create { definition, .. } | Self::Preview(definition) => {
                refuse_encrypted(definition.options().values().values())?;
            }
            Self::Alter { alteration: Alteration::Set(options), .. } => {
                refuse_encrypted(options.iter().map(|(_, value)| value))?;
            }
            _ => {}
        }
        Ok(statement)
    }

    /// Also accepts encrypted values.
    fn parse_trusted(text: &str, kinds: &[SourceKind]) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        // Inside a statement, an invalid option is reported as a syntax error.
        Self::read(&mut TokenCursor::new(text, &tokens), kinds)
            .map_err(|error| SqlError { sqlstate: sqlstate::SYNTAX_ERROR, ..error })
    }

    fn read(cursor: &mut TokenCursor<'_>, kinds: &[SourceKind]) -> Result<Self, SqlError> {
        let statement = if cursor.accept(&["CREATE", "SOURCE"]) {
            create(cursor, kinds)?
        } else if cursor.accept(&["PREVIEW", "SOURCE"]) {
            preview(cursor, kinds)?
        } else if cursor.accept(&["ALTER", "SOURCE"]) {
            let name = cursor.identifier()?;
            if cursor.accept(&["CREATE", "TABLES"]) {
                Self::CreateTables { name }
            } else {
                Self::Alter { name, alteration: alteration(cursor)? }
            }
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
    pub fn parse(text: &str, kinds: &[SourceKind]) -> Result<Self, SqlError> {
        match SourceStatement::parse_trusted(text, kinds)? {
            SourceStatement::Create { definition, .. } => Ok(*definition),
            _ => Err(SqlError::invalid_parameter("the statement is not a CREATE SOURCE")),
        }
    }

    /// Reads only [`Self::first_name`] from the output of the `text` method. That needs no kinds.
    pub fn read_first_name(text: &str) -> Result<String, SqlError> {
        let tokens = tokenize(text)?;
        let mut cursor = TokenCursor::new(text, &tokens);
        cursor.expect_all(&["CREATE", "SOURCE"])?;
        let name = cursor.identifier()?;
        cursor.expect("FROM").and_then(|()| cursor.identifier())?;

        let given = read_connector_options(&mut cursor)?.into_iter().find(|(option, ..)| option == FIRST_NAME_OPTION);
        Ok(given.map_or(name, |(_, value, _)| value))
    }

    /// The definition `declared`, with what PAUSE, COPY TABLE and PROMOTE have stored in this one.
    pub fn with_options_of(&self, declared: &Self) -> Result<Self, SqlError> {
        if self.kind != declared.kind {
            let what = format!("source {} reads {}, and cannot change to {}", self.name, self.kind, declared.kind);
            return Err(SqlError::invalid_parameter(what).with_hint("Choose another name, or drop the source first."));
        }
        if self.promotion == Promotion::Done {
            return Ok(self.clone());
        }

        let mut merged = declared.named(&self.name, self.first_name());
        for option in ["paused", "copied_again", "promotion"] {
            if let Some(value) = self.options().text(option).filter(|_| !declared.options().contains(option)) {
                merged = merged.with(option, Some(value.to_owned()))?;
            }
        }
        Ok(merged)
    }

    /// Whether the option `name` keeps the value with which the source was created.
    pub fn is_fixed(name: &str) -> bool {
        FIXED.contains(&name)
    }

    pub fn altered(&self, alteration: &Alteration) -> Result<Self, SqlError> {
        if self.promotion == Promotion::Done && !matches!(alteration, Alteration::Promote { .. }) {
            let what = format!("source {} is promoted and cannot run again", self.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, what)
                .with_hint("DROP SOURCE removes it and keeps its data."));
        }

        let database = || DatabaseSource::of(self);
        match alteration {
            Alteration::AddTable(selection) => {
                let mut tables = database()?.tables.clone();
                let name = selection.name();
                tables.retain(|table| name.is_none() || table.name() != name);
                tables.push(selection.clone());
                database()?.with_tables(&tables)
            }
            Alteration::DropTable(name) => {
                let (gone, kept): (Vec<_>, Vec<_>) =
                    database()?.tables.iter().cloned().partition(|table| table.name().as_ref() == Some(name));
                if !gone.is_empty() {
                    return database()?.with_tables(&kept);
                }
                let error = SqlError::invalid_parameter(format!("source {} does not list the table {name}", self.name));
                let listed: Vec<_> = database()?.tables.iter().map(TableSelection::to_string).collect();
                let taken = if listed.is_empty() { "no tables".to_owned() } else { listed.join(", ") };
                Err(error
                    .with_hint(format!("The source captures {taken}. Use SET (tables = '…') to replace the list, or SET (exclude_tables = '…').")))
            }
            Alteration::CopyTable(name) if !database()?.takes(name) => {
                let error = SqlError::invalid_parameter(format!("the source {} does not capture {name}", self.name));
                Err(error.with_hint(format!("ALTER SOURCE {} ADD TABLE {name}", quoted(&self.name))))
            }
            Alteration::CopyTable(name) => database()?.with_copy_of(name),
            Alteration::Set(options) => {
                let connection = options.iter().find(|(option, _)| option == USING_OPTION);
                let mut altered = connection.map_or_else(|| self.clone(), |(_, name)| self.using(name));
                for (option, value) in options {
                    if FIXED.contains(&option.as_str()) {
                        let what = format!("{option} can't be changed after the source is created");
                        return Err(SqlError::invalid_parameter(what).with_hint("Drop the source and create it again."));
                    }
                    altered = altered.with(option, Some(value.clone()))?;
                }

                let given = Vec::from_iter(options.iter().map(|(name, _)| name.as_str()));
                let is_address = |name: &str| ADDRESS_OPTIONS.contains(&name);
                // A change of the address must give the stored secrets again, or it could send them to another server.
                refuse_redirected_secrets(self.options().values(), altered.options().values(), &given, is_address)?;
                Ok(altered)
            }
            Alteration::Pause => self.with("paused", Some("true".to_owned())),
            Alteration::Resume => self.with("paused", None)?.with("promotion", None),
            Alteration::Promote { .. } if self.kind.input != SourceInput::Mirrored => {
                Err(SqlError::unsupported(format!("a source FROM {} cannot be promoted", self.kind))
                    .with_hint("DROP SOURCE ends it and keeps its data."))
            }
            Alteration::Promote { force } => {
                let phase = if *force || self.promotion == Promotion::Done { "done" } else { "requested" };
                self.with("paused", None)?.with("promotion", Some(phase.to_owned()))
            }
        }
    }
}

fn create(cursor: &mut TokenCursor<'_>, kinds: &[SourceKind]) -> Result<SourceStatement, SqlError> {
    let if_not_exists = cursor.accept(&["IF", "NOT", "EXISTS"]);
    let name = cursor.identifier()?;
    cursor.expect("FROM")?;
    let at = cursor.position();
    let (kind, mut options) = kind_and_options(cursor, kinds)?;

    let clause = cursor.position();
    let with_tables = cursor.accept(&["FOR"]);
    if with_tables && !kind.has_tables() {
        return Err(SqlError::syntax(format!("{kind} has no tables")).with_hint("Remove the FOR clause.").at(clause));
    }
    if with_tables {
        options.insert("tables", selected_tables(cursor, &options)?);
    }

    let definition = Box::new(SourceDefinition::of(&name, kind, options).map_err(|error| error.at(at))?);
    Ok(SourceStatement::Create { definition, if_not_exists, with_tables })
}

fn preview(cursor: &mut TokenCursor<'_>, kinds: &[SourceKind]) -> Result<SourceStatement, SqlError> {
    cursor.expect("FROM")?;
    let at = cursor.position();
    let (kind, options) = kind_and_options(cursor, kinds)?;

    let definition = SourceDefinition::of(PREVIEW_NAME, kind, options).map_err(|error| error.at(at))?;
    Ok(SourceStatement::Preview(Box::new(definition)))
}

fn kind_and_options(
    cursor: &mut TokenCursor<'_>,
    kinds: &[SourceKind],
) -> Result<(SourceKind, ConnectorOptions), SqlError> {
    let at = cursor.position();
    let kind = SourceKind::find(&cursor.identifier()?, kinds).map_err(|error| error.at(at))?;

    let mut options = ConnectorOptions::default();
    for (name, value, at) in read_connector_options(cursor)? {
        kind.check_option(&name).map_err(|error| error.at(at))?;
        options.insert(&name, value);
    }
    Ok((kind, options))
}

/// The value of the option `tables` for the words after `FOR`.
fn selected_tables(cursor: &mut TokenCursor<'_>, options: &ConnectorOptions) -> Result<String, SqlError> {
    if cursor.accept(&["ALL", "TABLES"]) {
        return Ok(options.text_or("tables", "*.*"));
    }
    if !cursor.accept(&["SCHEMAS"]) {
        return Err(cursor.unexpected("ALL TABLES or SCHEMAS"));
    }
    if options.contains("tables") {
        return Err(SqlError::syntax("FOR SCHEMAS cannot be combined with the option tables")
            .with_hint("Add schema.* to that option, and use FOR ALL TABLES."));
    }

    let mut schemas = Vec::new();
    cursor.expect_token(&Token::LParen)?;
    while schemas.is_empty() || cursor.accept_token(&Token::Comma) {
        schemas.push(format!("{}.*", quoted(&cursor.identifier()?)));
    }
    cursor.expect_token(&Token::RParen)?;
    Ok(schemas.join(", "))
}

fn alteration(cursor: &mut TokenCursor<'_>) -> Result<Alteration, SqlError> {
    if cursor.accept(&["ADD", "TABLE"]) {
        Ok(Alteration::AddTable(TableSelection::read(cursor)?))
    } else if cursor.accept(&["DROP", "TABLE"]) {
        Ok(Alteration::DropTable(TableName::read(cursor)?))
    } else if cursor.accept(&["COPY", "TABLE"]) {
        Ok(Alteration::CopyTable(TableName::read(cursor)?))
    } else if cursor.accept(&["SET"]) {
        let options = read_connector_options(cursor)?.into_iter().map(|(name, value, _)| (name, value));
        Ok(Alteration::Set(options.collect()))
    } else if cursor.accept(&["PAUSE"]) {
        Ok(Alteration::Pause)
    } else if cursor.accept(&["RESUME"]) {
        Ok(Alteration::Resume)
    } else if cursor.accept(&["PROMOTE"]) {
        Ok(Alteration::Promote { force: cursor.accept(&["FORCE"]) })
    } else {
        Err(cursor.unexpected("ADD TABLE, DROP TABLE, COPY TABLE, CREATE TABLES, SET, PAUSE, RESUME or PROMOTE"))
    }
}
