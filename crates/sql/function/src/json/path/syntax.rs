//! Parses an expression of the SQL/JSON path language, such as `$.items[*] ? (@.price > 10)`, into the tree that
//! `path.rs` evaluates for `jsonb_path_query` and its relatives.
//!
//! A [`Value`] yields a sequence of JSON items. A [`PathStep`], such as `.items` or `[*]`, leads from each item to
//! further ones. A [`Condition`] is the test in a filter.

use std::cmp::Ordering;

use daybook_text::SqlError;
use daybook_types::is_space;
use daybook_value::{Json, take};

use crate::overloads::Answer;
use crate::regexp::Pattern;

/// The number of operands and steps, which limits the depth of parsing and evaluation.
const PARTS_MAX: usize = 100;
/// `last` in `.**{1 to last}`.
pub(super) const LAST_LEVEL: u32 = u32::MAX;

pub(super) type Test = fn(Ordering) -> bool;

const COMPARISONS: [(&str, Test); 7] = [
    ("==", Ordering::is_eq),
    ("!=", Ordering::is_ne),
    ("<>", Ordering::is_ne),
    ("<=", Ordering::is_le),
    (">=", Ordering::is_ge),
    ("<", Ordering::is_lt),
    (">", Ordering::is_gt),
];

pub(super) struct Path {
    pub is_lax: bool,
    pub value: Value,
}

pub(super) enum Value {
    Root,
    Current,
    Last,
    Variable(String),
    Literal(Json<'static>),
    Step(Box<Value>, Box<PathStep>),
    Arithmetic(Box<Value>, char, Box<Value>),
    Condition(Box<Condition>),
}

pub(super) enum PathStep {
    Key(String),
    AllKeys,
    AllElements,
    /// Indexes, or inclusive ranges of them.
    Elements(Vec<(Value, Option<Value>)>),
    Levels(u32, u32),
    Filter(Condition),
    Type,
    Size,
    /// A sign, or a method of numbers.
    Numeric(&'static str),
}

pub(super) enum Condition {
    And(Box<Condition>, Box<Condition>),
    Or(Box<Condition>, Box<Condition>),
    Not(Box<Condition>),
    IsUnknown(Box<Condition>),
    Exists(Value),
    Compare(Value, Test, Value),
    StartsWith(Value, Value),
    Matches(Value, Box<Pattern>),
}

pub(super) fn parse(text: &str) -> Answer<Path> {
    let mut parser = Parser { rest: text, parts: 0, filters: 0, subscripts: 0, unsupported: None };
    let is_lax = parser.accept("lax") || !parser.accept("strict");
    match (parser.or(), parser.unsupported) {
        (Some(value), _) if parser.rest.trim_matches(is_space).is_empty() => Ok(Path { is_lax, value }),
        _ if parser.parts > PARTS_MAX => {
            Err(SqlError::unsupported(format!("a JSON path can have at most {PARTS_MAX} operands and steps")))
        }
        (_, Some(what)) => Err(SqlError::unsupported(format!("{what} is not supported in a JSON path"))),
        _ => Err(SqlError::syntax(format!(
            "syntax error in the JSON path \"{text:.80}\" before \"{:.20}\"",
            parser.rest
        ))),
    }
}

/// A recursive descent parser. A method returns `None` for an error, which is a syntax error unless `unsupported` is
/// set.
struct Parser<'a> {
    rest: &'a str,
    parts: usize,
    /// How many filters enclose the present position. The next field counts the enclosing subscripts.
    filters: usize,
    subscripts: usize,
    unsupported: Option<&'static str>,
}

impl Parser<'_> {
    fn or(&mut self) -> Option<Value> {
        let mut left = self.and()?;
        while self.accept("||") {
            left = Value::Condition(Condition::Or(condition(left)?, condition(self.and()?)?).into());
        }
        Some(left)
    }

    fn and(&mut self) -> Option<Value> {
        let mut left = self.comparison()?;
        while self.accept("&&") {
            left = Value::Condition(Condition::And(condition(left)?, condition(self.comparison()?)?).into());
        }
        Some(left)
    }

    fn comparison(&mut self) -> Option<Value> {
        if self.accept("!") {
            return Some(Value::Condition(Condition::Not(condition(self.operand()?)?).into()));
        }
        let left = self.sum()?;
        let test = if let Some((_, test)) = COMPARISONS.into_iter().find(|(sign, _)| self.accept(sign)) {
            Condition::Compare(plain(left)?, test, plain(self.sum()?)?)
        } else if self.accept("starts") {
            self.expect("with")?;
            let start =
                self.operand().filter(|start| matches!(start, Value::Variable(_) | Value::Literal(Json::String(_))));
            Condition::StartsWith(plain(left)?, start?)
        } else if self.accept("like_regex") {
            Condition::Matches(plain(left)?, self.regex()?)
        } else if self.accept("is") {
            self.expect("unknown")?;
            Condition::IsUnknown(condition(left)?)
        } else {
            return Some(left);
        };
        Some(Value::Condition(test.into()))
    }

    fn sum(&mut self) -> Option<Value> {
        self.chain("+-", |parser| parser.chain("*/%", Self::operand))
    }

    fn chain(&mut self, operators: &str, next: fn(&mut Self) -> Option<Value>) -> Option<Value> {
        let mut left = next(self)?;
        while let Some(operator) = operators.chars().find(|operator| self.accept(&operator.to_string())) {
            left = Value::Arithmetic(plain(left)?.into(), operator, plain(next(self)?)?.into());
        }
        Some(left)
    }

    fn operand(&mut self) -> Option<Value> {
        self.count()?;
        if let Some(sign) = ["+", "-"].into_iter().find(|sign| self.accept(sign)) {
            return Some(Value::Step(plain(self.operand()?)?.into(), PathStep::Numeric(sign).into()));
        }
        if self.accept("exists") {
            return Some(Value::Condition(Condition::Exists(plain(self.parenthesized()?)?).into()));
        }
        let mut value = self.primary()?;
        loop {
            let step = if self.accept(".") {
                self.member()?
            } else if self.accept("[") {
                self.elements()?
            } else if self.accept("?") {
                self.filters += 1;
                let filter = condition(self.parenthesized()?)?;
                self.filters -= 1;
                PathStep::Filter(*filter)
            } else {
                return Some(value);
            };
            self.count()?;
            value = Value::Step(value.into(), step.into());
        }
    }

    fn primary(&mut self) -> Option<Value> {
        if self.accept("$") {
            return if self.rest.starts_with(|c| c == '"' || is_name(c)) {
                self.name().map(Value::Variable)
            } else {
                Some(Value::Root)
            };
        }
        match self.rest.chars().next()? {
            '(' => self.parenthesized(),
            '"' => Some(Value::Literal(Json::String(self.string()?.into()))),
            _ if self.filters > 0 && self.accept("@") => Some(Value::Current),
            _ if self.subscripts > 0 && self.accept("last") => Some(Value::Last),
            first => {
                let text = take(&mut self.rest, |c| is_name(c) || c == '.' && first.is_ascii_digit());
                Some(Value::Literal(Json::parse(text)?.into_owned()))
            }
        }
    }

    fn parenthesized(&mut self) -> Option<Value> {
        self.expect("(")?;
        self.or().filter(|_| self.accept(")"))
    }

    fn member(&mut self) -> Option<PathStep> {
        if self.accept("**") {
            if !self.accept("{") {
                return Some(PathStep::Levels(0, LAST_LEVEL));
            }
            let first = self.level()?;
            let last = if self.accept("to") { self.level()? } else { first };
            return self.expect("}").map(|()| PathStep::Levels(first, last));
        }
        if self.accept("*") {
            return Some(PathStep::AllKeys);
        }
        let name = (!self.rest.starts_with(|c: char| c.is_ascii_digit())).then(|| self.name())??;
        if !self.accept("(") {
            return Some(PathStep::Key(name));
        }
        let method = match &*name {
            "type" => PathStep::Type,
            "size" => PathStep::Size,
            "keyvalue" => return self.refuse("keyvalue()"),
            "datetime" => return self.refuse("datetime()"),
            _ => PathStep::Numeric(["abs", "floor", "ceiling", "double"].into_iter().find(|known| *known == name)?),
        };
        self.expect(")").map(|()| method)
    }

    fn level(&mut self) -> Option<u32> {
        if self.accept("last") { Some(LAST_LEVEL) } else { take(&mut self.rest, is_name).parse().ok() }
    }

    fn elements(&mut self) -> Option<PathStep> {
        if self.accept("*") {
            return self.expect("]").map(|()| PathStep::AllElements);
        }
        self.subscripts += 1;
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.accept(",") {
            ranges.push((plain(self.sum()?)?, if self.accept("to") { Some(plain(self.sum()?)?) } else { None }));
        }
        self.subscripts -= 1;
        self.expect("]").map(|()| PathStep::Elements(ranges))
    }

    /// The flags are those of XQuery.
    fn regex(&mut self) -> Option<Box<Pattern>> {
        let pattern = self.string()?;
        let flags = if self.accept("flag") { self.string()? } else { String::new() };
        // XQuery's `s` lets `.` match a line break, and `m` lets `^` and `$` match at one. PostgreSQL has one letter
        // for each of the four combinations.
        let lines = ["p", "s", "n", "w"][usize::from(flags.contains('s')) + 2 * usize::from(flags.contains('m'))];
        let own =
            format!("{}{}", if flags.contains('q') { "q" } else { lines }, if flags.contains('i') { "i" } else { "" });
        let regex = Pattern::new(&pattern, &own).ok().filter(|_| flags.chars().all(|flag| "ismq".contains(flag)));
        regex.map(Box::new).or_else(|| self.refuse("this regular expression"))
    }

    fn name(&mut self) -> Option<String> {
        match take(&mut self.rest, is_name) {
            "" => self.string(),
            name => Some(name.to_owned()),
        }
    }

    fn string(&mut self) -> Option<String> {
        let text = self.rest.trim_start_matches(is_space);
        let mut is_escaped = false;
        let end = text.strip_prefix('"')?.find(|c| {
            let is_end = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        })?;
        self.rest = &text[end + 2..];
        Json::parse(&text[..end + 2])?.as_text()
    }

    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start_matches(is_space);
        let after =
            self.rest.strip_prefix(token).filter(|after| !(token.starts_with(is_name) && after.starts_with(is_name)));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.accept(token).then_some(())
    }

    fn count(&mut self) -> Option<()> {
        self.parts += 1;
        (self.parts <= PARTS_MAX).then_some(())
    }

    fn refuse<T>(&mut self, what: &'static str) -> Option<T> {
        self.unsupported = Some(what);
        None
    }
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn condition(value: Value) -> Option<Box<Condition>> {
    if let Value::Condition(condition) = value { Some(condition) } else { None }
}

fn plain(value: Value) -> Option<Value> {
    (!matches!(value, Value::Condition(_))).then_some(value)
}
