//! Writes the schemas into a statement that defines or changes something, so that its meaning no longer depends on the path.

use std::ops::Range;

use daybook_auth::{PatternType, ResourceType};
use daybook_query::SqlError;
use daybook_text::{
    PUBLIC, SYSTEM_SCHEMAS, Token, TokenCursor, function_references, quote_identifier, relation_references, sqlstate,
    stored_name, tokenize,
};

use super::{SearchPath, schema_exists, unknown_schema};
use crate::Statement;
use crate::session::Session;
use crate::statement::Kind;

/// Other statements resolve their names when they are planned.
const VERBS: [&str; 7] = ["CREATE", "ALTER", "DROP", "REFRESH", "GRANT", "REVOKE", "EXPLAIN"];

impl Session {
    /// Returns `None` if the statement needs no change.
    pub(crate) fn qualified(&self, statement: &Statement) -> Result<Option<Statement>, SqlError> {
        let text = statement.text();
        if !VERBS.iter().any(|verb| text.get(..verb.len()).is_some_and(|start| start.eq_ignore_ascii_case(verb))) {
            return Ok(None);
        }

        let edited = self.search_path().edit(text, |editor| editor.statement(&statement.kind))?;
        Ok(if edited == text { None } else { Statement::split(&edited, &self.shared.options.source_kinds)?.pop() })
    }
}

impl SearchPath {
    pub fn qualify_query(&self, select: &str) -> Result<String, SqlError> {
        self.edit(select, |editor| editor.query())
    }

    fn edit(&self, text: &str, read: impl FnOnce(&mut Editor<'_>) -> Result<(), SqlError>) -> Result<String, SqlError> {
        let tokens = tokenize(text)?;
        let mut editor = Editor { path: self, words: TokenCursor::new(text, &tokens), edits: Vec::new() };
        read(&mut editor)?;

        editor.edits.sort_by_key(|(range, _)| range.start);
        let (mut edited, mut copied) = (String::new(), 0);
        for (range, replacement) in &editor.edits {
            edited.extend([&text[copied..range.start], replacement]);
            copied = range.end;
        }
        Ok(edited + &text[copied..])
    }
}

struct Editor<'a> {
    path: &'a SearchPath,
    words: TokenCursor<'a>,
    /// Ranges of bytes, which do not overlap, with their replacements.
    edits: Vec<(Range<usize>, String)>,
}

impl Editor<'_> {
    fn statement(&mut self, kind: &Kind) -> Result<(), SqlError> {
        match kind {
            Kind::Explain { statement, .. } if matches!(**statement, Kind::CreateView(_)) => {
                self.skip_past("CREATE");
                self.create()
            }
            Kind::ExplainView(_) | Kind::Refresh(_) => {
                self.skip_past("VIEW");
                self.skip_options();
                self.relation().map(drop)
            }
            Kind::Grant(grant)
                if (grant.resource_type, grant.pattern) == (ResourceType::View, PatternType::Literal)
                    && grant.names.is_some() =>
            {
                self.skip_past("ON");
                self.accept_relation_kind();
                self.list()
            }
            _ if self.words.accept(&["CREATE"]) => self.create(),
            _ if self.words.accept(&["ALTER"]) => self.alter(),
            _ if self.words.accept(&["DROP", "INDEX"]) => self.dropped_index(),
            _ if self.words.accept(&["DROP"])
                && (self.accept_relation_kind()
                    || self.words.sees(&["FUNCTION"])
                    || self.words.sees(&["AGGREGATE"])) =>
            {
                self.list()
            }
            _ => Ok(()),
        }
    }

    fn create(&mut self) -> Result<(), SqlError> {
        self.words.accept(&["OR", "REPLACE"]);
        self.words.accept_any(&["UNLOGGED", "UNIQUE"]);

        if self.words.accept(&["TABLE"]) {
            self.new_name().map(|()| self.calls())
        } else if self.accept_relation_kind() {
            self.new_name()?;
            self.skip_past("AS");
            self.query()
        } else if self.words.accept(&["FUNCTION"]) {
            self.new_name()?;
            self.function_body()
        } else if self.words.accept(&["AGGREGATE"]) {
            self.new_name()?;
            self.skip_past("SFUNC");
            self.words.accept_token(&Token::Eq);
            self.function()
        } else if self.words.accept(&["INDEX"]) {
            self.new_index()
        } else if self.words.accept(&["SINK"]) {
            self.sink_input()
        } else {
            Ok(())
        }
    }

    fn alter(&mut self) -> Result<(), SqlError> {
        if !self.accept_relation_kind() {
            return Ok(());
        }

        self.skip_options();
        let relation = self.relation()?;
        if self.words.accept(&["RENAME", "TO"]) { self.in_schema_of(&relation, self.words.clone()) } else { Ok(()) }
    }

    fn new_index(&mut self) -> Result<(), SqlError> {
        self.skip_options();
        let name = self.words.clone();

        self.skip_past("ON");
        let relation = self.relation()?;
        if name.sees(&["ON"]) { Ok(()) } else { self.in_schema_of(&relation, name) }
    }

    fn dropped_index(&mut self) -> Result<(), SqlError> {
        let path = self.path;
        let exists = |index: &str| path.definitions.all().any(|view| view.indexes().contains_key(index));

        self.skip_options();
        if let (at, (None, name)) = (self.words.byte(), self.words.qualified_name()?) {
            self.insert(at, path.first_with(&name, exists).unwrap_or_else(|| path.schema_of_missing()));
        }
        Ok(())
    }

    fn sink_input(&mut self) -> Result<(), SqlError> {
        self.skip_past("FROM");
        if self.words.sees(&["TOPIC"]) && !self.words.sees(&["TOPIC", "INTO"]) {
            return Ok(());
        }

        let Ok((select, start)) = self.words.parenthesized() else { return self.relation().map(drop) };
        self.edits.push((start..start + select.len(), self.path.qualify_query(select)?));
        Ok(())
    }

    fn function_body(&mut self) -> Result<(), SqlError> {
        while !self.words.sees(&["RETURN"]) && !self.words.accept(&["AS"]) && self.words.advance().is_some() {}
        let Some((body, token)) = self.words.peek_string().zip(self.words.peek()) else { return self.query() };

        let qualified = self.path.qualify_query(body).map_err(|error| SqlError { position: None, ..error })?;
        if qualified != body {
            self.edits.push((token.start..token.end, format!("'{}'", qualified.replace('\'', "''"))));
        }
        Ok(())
    }

    /// The rest of the text.
    fn query(&mut self) -> Result<(), SqlError> {
        let (path, text, tokens) = (self.path, self.words.text, self.words.remaining());
        for relation in relation_references(text, tokens).iter().filter(|relation| relation.schema.is_none()) {
            self.insert(tokens[relation.tokens.start].start, path.schema_of(&relation.name));
        }
        self.calls();
        Ok(())
    }

    fn calls(&mut self) {
        let (path, text, tokens) = (self.path, self.words.text, self.words.remaining());
        for function in function_references(text, tokens) {
            self.insert(tokens[function.tokens.start].start, path.schema_of_function(&function.name).unwrap_or(PUBLIC));
        }
    }

    /// Existing relations or functions. A string in `GRANT` is the exact name in the rule.
    fn list(&mut self) -> Result<(), SqlError> {
        let has_functions = self.words.accept_any(&["FUNCTION", "AGGREGATE"]);
        self.skip_options();
        loop {
            if has_functions {
                self.function()?;
                let _ = self.words.parenthesized();
            } else if self.words.string().is_err() {
                self.relation()?;
            }

            if !self.words.accept_token(&Token::Comma) {
                return Ok(());
            }
        }
    }

    fn new_name(&mut self) -> Result<(), SqlError> {
        self.skip_options();
        let at = self.words.byte();

        let error = match self.words.qualified_name()?.0 {
            None => return self.path.schema_for_new().map(|schema| self.insert(at, schema)),
            Some(schema) if SYSTEM_SCHEMAS.contains(&&*schema) => {
                SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("cannot create objects in schema \"{schema}\""))
                    .with_hint("use the schema public, or CREATE SCHEMA")
            }
            Some(schema) if !schema_exists(&self.path.definitions, &schema) => unknown_schema(&schema),
            Some(_) => return Ok(()),
        };
        Err(error.at_byte(self.words.text, at))
    }

    /// Returns the stored name.
    fn relation(&mut self) -> Result<String, SqlError> {
        let (at, (schema, name)) = (self.words.byte(), self.words.qualified_name()?);
        if schema.is_none() {
            self.insert(at, self.path.schema_of(&name));
        }
        Ok(self.path.resolve(schema.as_deref(), &name))
    }

    fn function(&mut self) -> Result<(), SqlError> {
        if let (at, (None, name)) = (self.words.byte(), self.words.qualified_name()?) {
            self.insert(at, self.path.schema_of_function(&name).unwrap_or(PUBLIC));
        }
        Ok(())
    }

    /// The syntax allows only one identifier at `name`, so it becomes the stored name in quotes.
    fn in_schema_of(&mut self, relation: &str, mut name: TokenCursor<'_>) -> Result<(), SqlError> {
        let (schema, _) = self.path.definitions.split_name(relation);
        if let Some(token) = name.peek().filter(|_| schema != PUBLIC) {
            self.edits
                .push((token.start..token.end, quote_identifier(&stored_name(Some(schema), &name.identifier()?))));
        }
        Ok(())
    }

    fn insert(&mut self, at: usize, schema: &str) {
        if schema != PUBLIC {
            self.edits.push((at..at, format!("{}.", quote_identifier(schema))));
        }
    }

    fn accept_relation_kind(&mut self) -> bool {
        self.words.accept_any(&["TABLE", "VIEW"]) || self.words.accept(&["MATERIALIZED", "VIEW"])
    }

    fn skip_options(&mut self) {
        self.words.accept(&["CONCURRENTLY"]);
        let _ = self.words.accept(&["IF", "EXISTS"]) || self.words.accept(&["IF", "NOT", "EXISTS"]);
    }

    fn skip_past(&mut self, keyword: &str) {
        while !self.words.accept(&[keyword]) && self.words.advance().is_some() {}
    }
}
