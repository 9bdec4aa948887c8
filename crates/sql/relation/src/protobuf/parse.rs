//! Parses the messages and enums of a `.proto` text. Skips options, services and extensions.

use std::collections::HashMap;

use super::schema::{Field, Kind, Message, Named, Scalar, Schema};
use super::tokens::{Token, tokens};

/// Deeper messages are refused.
const DEPTH_MAX: usize = 32;

impl Schema {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parser =
            Parser { tokens: tokens(text)?.into_iter().peekable(), schema: Self::default(), is_proto3: false };
        parser.file()?;
        let mut schema = parser.schema;
        schema.resolve()?;
        Ok(schema)
    }
}

struct Parser {
    tokens: std::iter::Peekable<std::vec::IntoIter<Token>>,
    schema: Schema,
    /// In proto3, absent fields default to zero unless declared otherwise.
    is_proto3: bool,
}

type Parsed = Result<(), String>;

impl Parser {
    fn file(&mut self) -> Parsed {
        let mut package = String::new();
        while let Some(token) = self.tokens.next() {
            match token {
                Token::Name(word) => match word.as_str() {
                    "syntax" => {
                        self.symbol('=')?;
                        self.is_proto3 = self.tokens.next() == Some(Token::Text("proto3".to_owned()));
                        self.symbol(';')?;
                    }
                    "package" => {
                        package = self.name()?;
                        self.symbol(';')?;
                    }
                    "message" => self.message(&package, 0)?,
                    "enum" => self.read_enum(&package)?,
                    _ => self.pass_statement()?,
                },
                Token::Symbol(';') => {}
                other => return Err(format!("a statement can't begin with {}", shown(&other))),
            }
        }
        Ok(())
    }

    fn message(&mut self, scope: &str, depth: usize) -> Parsed {
        if depth > DEPTH_MAX {
            return Err(format!("messages are nested more than {DEPTH_MAX} levels deep"));
        }
        let name = below(scope, &self.name()?);
        let id = self.schema.messages.len();
        self.schema.messages.push(Message { name: name.clone(), fields: Vec::new() });
        self.schema.names.insert(name.clone(), Named::Message(id));
        self.symbol('{')?;
        while !self.take('}') {
            if self.take(';') {
                continue;
            }
            let word = self.name()?;
            match word.as_str() {
                // These keywords cannot be the type name of a field.
                "message" => self.message(&name, depth + 1)?,
                "enum" => self.read_enum(&name)?,
                "oneof" => {
                    self.name()?;
                    self.symbol('{')?;
                    while !self.take('}') {
                        if self.take(';') {
                            continue;
                        }
                        match self.name()?.as_str() {
                            "option" => self.pass_statement()?,
                            of_type => self.field(id, of_type, false, true)?,
                        }
                    }
                }
                "option" | "reserved" | "extensions" | "extend" => self.pass_statement()?,
                "repeated" => {
                    let of_type = self.name()?;
                    self.field(id, &of_type, true, false)?;
                }
                "optional" | "required" => {
                    let of_type = self.name()?;
                    self.field(id, &of_type, false, true)?;
                }
                "map" => self.map(id)?,
                of_type => self.field(id, of_type, false, !self.is_proto3)?,
            }
        }
        Ok(())
    }

    fn field(&mut self, message: usize, of_type: &str, is_repeated: bool, has_presence: bool) -> Parsed {
        if of_type == "group" {
            return Err("groups are not supported".to_owned());
        }
        let kind = Scalar::named(of_type).map_or_else(|| Kind::Unresolved(of_type.to_owned()), Kind::Scalar);
        self.end_field(message, kind, is_repeated, has_presence)
    }

    fn map(&mut self, message: usize) -> Parsed {
        self.symbol('<')?;
        let key = self.name()?;
        let key = Scalar::named(&key).ok_or_else(|| format!("a map can't have keys of the type {key}"))?;
        self.symbol(',')?;
        let value = self.name()?;
        let value = Scalar::named(&value).map_or(Kind::Unresolved(value), Kind::Scalar);
        self.symbol('>')?;
        self.end_field(message, Kind::Map { key, value: Box::new(value) }, true, false)
    }

    /// Parses the rest of a field, starting at its name.
    fn end_field(&mut self, message: usize, kind: Kind, is_repeated: bool, has_presence: bool) -> Parsed {
        let name = self.name()?;
        self.symbol('=')?;
        let number = self.number()?;
        let number = u32::try_from(number).ok().filter(|number| *number > 0);
        let number = number.ok_or_else(|| format!("the field \"{name}\" has an invalid number"))?;
        if self.take('[') {
            self.pass_until(']')?;
        }
        self.symbol(';')?;
        self.schema.messages[message].fields.push(Field { name, number, kind, is_repeated, has_presence });
        Ok(())
    }

    fn read_enum(&mut self, scope: &str) -> Parsed {
        let name = below(scope, &self.name()?);
        let mut symbols = HashMap::new();
        self.symbol('{')?;
        while !self.take('}') {
            if self.take(';') {
                continue;
            }
            let symbol = self.name()?;
            if matches!(symbol.as_str(), "option" | "reserved") {
                self.pass_statement()?;
                continue;
            }
            self.symbol('=')?;
            let number = i32::try_from(self.number()?).map_err(|_| format!("{symbol} has an invalid number"))?;
            if self.take('[') {
                self.pass_until(']')?;
            }
            self.symbol(';')?;
            symbols.entry(number).or_insert(symbol);
        }
        self.schema.names.insert(name, Named::Enum(self.schema.enums.len()));
        self.schema.enums.push(symbols);
        Ok(())
    }

    /// Skips to the end of a statement: a semicolon or a block.
    fn pass_statement(&mut self) -> Parsed {
        loop {
            match self.tokens.next().ok_or("unexpected end of input in a statement")? {
                Token::Symbol(';') => return Ok(()),
                Token::Symbol('{') => return self.pass_until('}'),
                _ => {}
            }
        }
    }

    fn pass_until(&mut self, end: char) -> Parsed {
        let mut depth = 1;
        while depth > 0 {
            match self.tokens.next().ok_or_else(|| format!("unexpected end of input before {end}"))? {
                Token::Symbol(symbol) if symbol == end => depth -= 1,
                Token::Symbol('{') if end == '}' => depth += 1,
                Token::Symbol('[') if end == ']' => depth += 1,
                _ => {}
            }
        }
        Ok(())
    }

    fn name(&mut self) -> Result<String, String> {
        match self.tokens.next() {
            Some(Token::Name(name)) => Ok(name),
            other => Err(format!("a name is expected before {}", other.as_ref().map_or("the end".to_owned(), shown))),
        }
    }

    fn number(&mut self) -> Result<i64, String> {
        let is_negative = self.take('-');
        let Some(Token::Number(number)) = self.tokens.next() else { return Err("a number is expected".to_owned()) };
        let read = match number.strip_prefix("0x").or_else(|| number.strip_prefix("0X")) {
            Some(digits) => i64::from_str_radix(digits, 16),
            None => number.parse(),
        };
        let value = read.map_err(|_| format!("{number} is not an integer"))?;
        Ok(if is_negative { -value } else { value })
    }

    fn symbol(&mut self, symbol: char) -> Parsed {
        match self.tokens.next() {
            Some(Token::Symbol(found)) if found == symbol => Ok(()),
            other => {
                Err(format!("\"{symbol}\" is expected before {}", other.as_ref().map_or("the end".to_owned(), shown)))
            }
        }
    }

    fn take(&mut self, symbol: char) -> bool {
        self.tokens.next_if_eq(&Token::Symbol(symbol)).is_some()
    }
}

fn below(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

fn shown(token: &Token) -> String {
    match token {
        Token::Name(text) | Token::Number(text) | Token::Text(text) => format!("\"{text}\""),
        Token::Symbol(symbol) => format!("\"{symbol}\""),
    }
}
