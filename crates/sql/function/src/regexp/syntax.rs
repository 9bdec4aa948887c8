//! Parses PostgreSQL's advanced regular expressions into a tree of [`Node`]s, which `matcher.rs` runs. The leaves are
//! *atoms*: a set of characters or a condition on a position, translated into the syntax of the `regex` crate. A
//! pattern of `SIMILAR TO` is first converted to a regular expression.

use datafusion::common::{DataFusionError, Result};
use daybook_text::sqlstate;

use super::atom::{Atom, AtomKind};
use crate::failure;

/// These limit the recursion of the parser and the matcher.
const DEPTH_MAX: usize = 50;
const REPETITIONS_MAX: usize = 1000;
/// The largest number in `{m,n}`.
const BOUND_MAX: u32 = 255;

pub(super) enum Node {
    /// One character, or a condition on a position such as `^`: an index into [`Syntax::atoms`].
    Atom(usize),
    Sequence(Vec<Node>),
    Either(Vec<Node>),
    Group(usize, Box<Node>),
    /// `is_greedy` is `None` for `{m}`.
    Repeat {
        item: Box<Node>,
        min: u32,
        max: Option<u32>,
        is_greedy: Option<bool>,
    },
    Look {
        item: Box<Node>,
        is_ahead: bool,
        is_negated: bool,
    },
    /// `\1`
    Reference(usize),
}

#[derive(Default)]
pub(super) struct Syntax<'a> {
    rest: &'a str,
    pub atoms: Vec<Atom>,
    pub groups: usize,
    pub ignores_case: bool,
    /// The groups that have ended, and that a back reference may therefore name.
    closed: Vec<usize>,
    repetitions: usize,
    /// The number of lookaheads and lookbehinds around the present position.
    looks: usize,
    stops_at_newline: bool,
    anchors_lines: bool,
    is_expanded: bool,
    is_literal: bool,
}

pub(super) fn invalid(problem: &str) -> DataFusionError {
    failure(sqlstate::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {problem}"))
}

fn unsupported(what: &str) -> DataFusionError {
    failure(sqlstate::FEATURE_NOT_SUPPORTED, format!("regular expressions do not support {what}"))
}

fn escaped(character: char) -> String {
    format!("\\x{{{:x}}}", u32::from(character))
}

impl<'a> Syntax<'a> {
    /// As in PostgreSQL, the prefix `***=` makes the rest a literal text, and `(?flags)` at the start adds options.
    pub fn parse(pattern: &'a str, flags: &str) -> Result<(Node, Self)> {
        let mut own = Self { rest: pattern, ..Self::default() };
        own.options(flags)?;
        own.is_literal = own.is_literal || own.eat("***=");
        if !own.is_literal {
            own.eat("***:");
            if let Some((flags, rest)) = own.rest.strip_prefix("(?").and_then(|rest| rest.split_once(')'))
                && flags.starts_with(char::is_alphabetic)
            {
                own.options(flags)?;
                own.rest = rest;
            }
        }
        if own.is_literal {
            return Ok((
                Node::Sequence(
                    own.rest.chars().map(|character| own.atom(&escaped(character), AtomKind::Character)).collect(),
                ),
                own,
            ));
        }
        let node = own.either(0)?;
        if own.rest.is_empty() { Ok((node, own)) } else { Err(invalid("parentheses () not balanced")) }
    }

    fn options(&mut self, flags: &str) -> Result<()> {
        for flag in flags.chars() {
            match flag {
                'i' | 'c' => self.ignores_case = flag == 'i',
                'x' | 't' => self.is_expanded = flag == 'x',
                'q' => self.is_literal = true,
                'm' | 'n' | 'p' | 's' | 'w' => {
                    self.stops_at_newline = "mnp".contains(flag);
                    self.anchors_lines = "mnw".contains(flag);
                }
                _ => {
                    return Err(failure(
                        sqlstate::INVALID_PARAMETER_VALUE,
                        format!("the regular expression option \"{flag}\" is not supported"),
                    ));
                }
            }
        }
        Ok(())
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn character(&mut self) -> Result<char> {
        let character = self.rest.chars().next().ok_or_else(|| invalid("it ends inside brackets or an escape"))?;
        self.rest = &self.rest[character.len_utf8()..];
        Ok(character)
    }

    fn number(&mut self, radix: u32, digits_min: usize, digits_max: usize) -> Option<u32> {
        let length = self.rest.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
        let number = u32::from_str_radix(&self.rest[..length], radix).ok().filter(|_| length >= digits_min)?;
        self.rest = &self.rest[length..];
        Some(number)
    }

    fn skip_comments(&mut self) {
        loop {
            if self.is_expanded {
                // PostgreSQL asks the locale here, for which a no-break space is not a space.
                let is_ignored = |c: char| c.is_whitespace() && !"\u{85}\u{a0}\u{2007}\u{202f}".contains(c);
                self.rest = self.rest.trim_start_matches(is_ignored);
            }
            let end = if self.eat("(?#") {
                ')'
            } else if self.is_expanded && self.eat("#") {
                '\n'
            } else {
                return;
            };
            self.rest = self.rest.split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn atom(&mut self, text: &str, kind: AtomKind) -> Node {
        let text = format!("(?{}:{text})", if self.ignores_case { "i" } else { "" });
        Node::Atom(self.atoms.iter().position(|known| known.source == text).unwrap_or_else(|| {
            self.atoms.push(Atom::new(text, kind));
            self.atoms.len() - 1
        }))
    }

    fn either(&mut self, depth: usize) -> Result<Node> {
        let mut branches = Vec::new();
        let mut items = Vec::new();
        // A back reference cannot refer to a group in another branch.
        let outer = self.closed.len();
        let mut hidden = Vec::new();
        loop {
            self.skip_comments();
            if depth > DEPTH_MAX || self.repetitions + self.groups + self.atoms.len() > REPETITIONS_MAX {
                let limits = format!("{DEPTH_MAX} levels, or {REPETITIONS_MAX} groups, classes and repetitions");
                return Err(invalid(&format!("regular expression is too complex; it has more than {limits}")));
            } else if self.eat("|") {
                hidden.extend(self.closed.drain(outer..));
                branches.push(Node::Sequence(std::mem::take(&mut items)));
            } else if self.rest.is_empty() || self.rest.starts_with(')') {
                self.closed.extend(hidden);
                branches.push(Node::Sequence(items));
                return Ok(if branches.len() == 1 { branches.remove(0) } else { Node::Either(branches) });
            } else if let Some(constraint) = self.constraint(depth)? {
                items.push(constraint);
            } else {
                let item = self.item(depth)?;
                items.push(self.repeated(item)?);
            }
        }
    }

    fn enclosed(&mut self, depth: usize) -> Result<Node> {
        let node = self.either(depth + 1)?;
        if self.eat(")") { Ok(node) } else { Err(invalid("parentheses () not balanced")) }
    }

    fn constraint(&mut self, depth: usize) -> Result<Option<Node>> {
        if let Some(start) = ["(?=", "(?!", "(?<=", "(?<!"].into_iter().find(|start| self.eat(start)) {
            self.looks += 1;
            let item = Box::new(self.enclosed(depth)?);
            self.looks -= 1;
            return Ok(Some(Node::Look { item, is_ahead: !start.contains('<'), is_negated: start.contains('!') }));
        }
        let (start, end) = if self.anchors_lines { ("(?m:^)", "(?m:$)") } else { ("^", "$") };
        let word_start = r"\b{start}";
        let word_end = r"\b{end}";
        let all = [
            ("^", start),
            ("$", end),
            (r"\A", "^"),
            (r"\Z", "$"),
            (r"\y", r"\b"),
            (r"\Y", r"\B"),
            (r"\m", word_start),
            (r"\M", word_end),
            ("[[:<:]]", word_start),
            ("[[:>:]]", word_end),
        ];
        let found = all.into_iter().find(|(written, _)| self.eat(written));
        Ok(found.map(|(_, translated)| match translated {
            "^" => self.atom(translated, AtomKind::StartOfText),
            "$" => self.atom(translated, AtomKind::EndOfText),
            _ => self.atom(translated, AtomKind::Condition),
        }))
    }

    fn starts_bound(&self) -> bool {
        self.rest.strip_prefix('{').is_some_and(|rest| rest.starts_with(|digit: char| digit.is_ascii_digit()))
    }

    fn item(&mut self, depth: usize) -> Result<Node> {
        if self.rest.starts_with(['*', '+', '?']) || self.starts_bound() {
            return Err(invalid("quantifier operand invalid"));
        }
        let set = match self.character()? {
            '(' if self.eat("?:") || self.looks > 0 => return self.enclosed(depth),
            '(' => {
                self.groups += 1;
                let number = self.groups;
                let item = self.enclosed(depth)?;
                self.closed.push(number);
                return Ok(Node::Group(number, Box::new(item)));
            }
            '\\' if self.rest.starts_with(|digit| matches!(digit, '1'..='9')) => {
                let group = self
                    .number(10, 1, 3)
                    .map(|group| group as usize)
                    .filter(|group| self.looks == 0 && self.closed.contains(group));
                self.repetitions += 1;
                return group.map(Node::Reference).ok_or_else(|| invalid("invalid backreference number"));
            }
            '\\' => self.escape()?,
            '[' => self.brackets()?,
            '.' => if self.stops_at_newline { "." } else { "(?s:.)" }.to_owned(),
            other => escaped(other),
        };
        Ok(self.atom(&set, AtomKind::Character))
    }

    fn repeated(&mut self, item: Node) -> Result<Node> {
        self.skip_comments();
        let mut is_range = true;
        let (min, max) = if self.starts_bound() && self.eat("{") {
            let min = self.number(10, 1, 9).unwrap_or(0);
            is_range = self.eat(",");
            let max = if is_range { self.number(10, 1, 9) } else { Some(min) };
            if !self.eat("}") || !(min..=BOUND_MAX).contains(&max.unwrap_or(min)) {
                return Err(invalid("invalid repetition count(s)"));
            }
            (min, max)
        } else {
            let found =
                [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))].into_iter().find(|(sign, ..)| self.eat(sign));
            let Some((_, min, max)) = found else { return Ok(item) };
            (min, max)
        };
        self.repetitions += 1;
        let is_greedy = !self.eat("?");
        Ok(Node::Repeat { item: Box::new(item), min, max, is_greedy: is_range.then_some(is_greedy) })
    }

    fn escape(&mut self) -> Result<String> {
        let code = match self.character()? {
            'd' => return Ok("[0-9]".to_owned()),
            'D' => return Ok("[^0-9]".to_owned()),
            class @ ('s' | 'S' | 'w' | 'W') => return Ok(format!("[\\{class}]")),
            'B' => Some('\\'.into()),
            'e' => Some(27),
            'c' => Some(u32::from(self.character()?) & 31),
            'u' => self.number(16, 4, 4),
            'U' => self.number(16, 8, 8),
            'x' => self.number(16, 1, usize::MAX),
            '0' => self.number(8, 1, 2).or(Some(0)),
            // These letters name the characters 7 to 13.
            letter if letter.is_ascii_alphanumeric() => "abtnvfr".find(letter).map(|at| at as u32 + 7),
            other => Some(other.into()),
        };
        code.and_then(char::from_u32).map(escaped).ok_or_else(|| invalid("invalid escape \\ sequence"))
    }

    fn brackets(&mut self) -> Result<String> {
        let start = if !self.eat("^") {
            "["
        } else if self.stops_at_newline {
            "[^\\n"
        } else {
            "[^"
        };
        let mut set = String::new();
        let starts_range = |own: &Self| own.rest.starts_with('-') && !own.rest.starts_with("-]");
        while set.is_empty() || !self.eat("]") {
            let first = self.member()?;
            set += &first;
            if starts_range(self) && self.eat("-") {
                let last = self.member()?;
                if first.starts_with('[') || last.starts_with('[') || starts_range(self) {
                    return Err(invalid("invalid character range"));
                }
                set = set + "-" + &last;
            }
        }
        Ok(format!("{start}{set}]"))
    }

    /// A character, or a class in brackets.
    fn member(&mut self) -> Result<String> {
        Ok(match self.character()? {
            '\\' => self.escape()?,
            '[' if self.rest.starts_with(['.', '=']) => {
                return Err(unsupported("collating elements; write the character itself"));
            }
            '[' if self.eat(":") => {
                let (name, rest) = self.rest.split_once(":]").ok_or_else(|| invalid("brackets [] not balanced"))?;
                self.rest = rest;
                match name {
                    "alpha" | "upper" | "lower" => format!("[\\p{{{name}}}]"),
                    "alnum" => r"[\p{alpha}0-9]".to_owned(),
                    "word" => r"[\w]".to_owned(),
                    "ascii" | "blank" | "cntrl" | "digit" | "graph" | "print" | "punct" | "space" | "xdigit" => {
                        format!("[:{name}:]")
                    }
                    _ => return Err(invalid("invalid character class")),
                }
            }
            other => escaped(other),
        })
    }
}

/// Converts a `SIMILAR TO` pattern. The part between two escaped double quotes becomes the only group.
pub(super) fn of_similar((pattern, escape): (&str, &str)) -> Result<String> {
    if escape.chars().count() > 1 {
        return Err(failure(
            sqlstate::INVALID_ESCAPE_SEQUENCE,
            "invalid escape string: it must be empty or one character",
        ));
    }
    let mut out = "^(?:".to_owned();
    let mut brackets = 0;
    let mut characters = pattern.chars();
    // The part before the first quote must match as little as possible, and the group as much as possible. `{1,1}?` and
    // `{1,1}` set these preferences without repeating anything.
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => match characters.next() {
                Some('"') if brackets == 0 => {
                    out += separators.next().ok_or_else(|| {
                        failure(
                            sqlstate::INVALID_USE_OF_ESCAPE_CHARACTER,
                            "a pattern can have at most two escaped double quotes",
                        )
                    })?
                }
                next => out.extend(next.into_iter().flat_map(|next| ['\\', next])),
            },
            '\\' => out += "\\\\",
            _ if brackets > 0 || character == '[' => {
                let is_first = out.ends_with('[') || out.ends_with("[^");
                brackets += i32::from(character == '[') - i32::from(character == ']' && !is_first);
                out.push(character);
            }
            '%' => out += ".*",
            '_' => out.push('.'),
            '(' => out += "(?:",
            '.' | '^' | '$' => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    Ok(out + ")$")
}
