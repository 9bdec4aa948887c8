//! PostgreSQL's functions for regular expressions, such as `regexp_match` and `regexp_replace` (section 9.7.3 of its
//! manual), and `SIMILAR TO`.
//!
//! DataFusion's own functions use the `regex` crate, which has another syntax and can choose another match. So `syntax`
//! parses PostgreSQL's patterns, and `matcher` matches by its rules. This file reads the arguments and flags of each
//! function, caches compiled patterns, and builds the results.

mod atom;
mod matcher;
mod syntax;

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayBuilder, ArrayRef, BooleanBuilder, Int32Builder, ListBuilder, StringArray, StringBuilder,
};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};
use daybook_text::sqlstate;

use crate::text::{text_field, texts_of};
use crate::work_limit::{Argument, check_interruption, check_memory};
use crate::{Function, external, failure};
use matcher::Groups;
pub(super) use matcher::Pattern;

/// The maximum size of the texts that `regexp_replace` returns for a batch of rows.
const REPLACED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Each function with its parameters after the text and the pattern. The planner uses `daybook_matches` for the
/// operators `~` and `SIMILAR TO`, and `regexp_substring` for `substring(text FROM pattern)`.
const FUNCTIONS: [(&str, &[&str]); 10] = [
    ("daybook_matches", &["flags"]),
    ("regexp_count", &["start", "flags"]),
    ("regexp_instr", &["start", "n", "endoption", "flags", "subexpr"]),
    ("regexp_like", &["flags"]),
    ("regexp_match", &["flags"]),
    ("regexp_matches", &["flags"]),
    ("regexp_replace", &["replacement", "start", "n", "flags"]),
    ("regexp_split_to_array", &["flags"]),
    ("regexp_substr", &["start", "n", "flags", "subexpr"]),
    ("regexp_substring", &[]),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let similar = Function::new(
        "similar_to_escape",
        Signature::any(2, Volatility::Immutable),
        |_, _| Ok(text_field()),
        |args, _| {
            let patterns = texts_of(&args, 0)?;
            let escapes = texts_of(&args, 1)?;
            let rows = patterns
                .iter()
                .zip(&escapes)
                .map(|(pattern, escape)| pattern.zip(escape).map(syntax::of_similar).transpose());
            Ok(ColumnarValue::Array(Arc::new(rows.collect::<Result<StringArray>>()?)))
        },
    );
    let function = |name| {
        Function::new(name, Signature::variadic_any(Volatility::Immutable), result, |args, name| {
            call(&args, name).map(ColumnarValue::Array)
        })
    };
    FUNCTIONS.iter().map(|(name, _)| function(name).with_setting(name)).chain([similar]).map(Function::build).collect()
}

fn parameters(name: &str, arguments: &[FieldRef]) -> &'static [&'static str] {
    if name == "regexp_replace" && arguments.len() == 4 && !arguments[3].data_type().is_integer() {
        return &["replacement", "flags"];
    }
    FUNCTIONS.iter().find(|(own, _)| *own == name).map_or(&[], |(_, parameters)| parameters)
}

fn result(args: &ReturnFieldArgs<'_>, name: &str) -> Result<FieldRef> {
    let counts = 2 + usize::from(name == "regexp_replace")..=2 + parameters(name, args.arg_fields).len();
    if !counts.contains(&args.arg_fields.len())
        || args.arg_fields[..2].iter().any(|own| !own.data_type().is_string() && !own.data_type().is_null())
    {
        return Err(failure(
            sqlstate::UNDEFINED_FUNCTION,
            format!("{name} takes {} to {} arguments, of which the first two are texts", counts.start(), counts.end()),
        ));
    }
    let texts = DataType::new_list(DataType::Utf8, true);
    let kind = match name {
        "daybook_matches" | "regexp_like" => DataType::Boolean,
        "regexp_count" | "regexp_instr" => DataType::Int32,
        "regexp_match" | "regexp_split_to_array" => texts,
        "regexp_matches" => DataType::new_list(texts, true),
        _ => DataType::Utf8,
    };
    Ok(Arc::new(Field::new("value", kind, true)))
}

fn call(args: &ScalarFunctionArgs, name: &str) -> Result<ArrayRef> {
    let lists = || ListBuilder::new(StringBuilder::new());
    let rows = Searches { args, name };
    match name {
        "daybook_matches" | "regexp_like" => {
            rows.collect(BooleanBuilder::new(), |own| own.pattern.is_match(own.text).map(Some))
        }
        "regexp_count" => rows.collect(Int32Builder::new(), |own| Ok(Some(own.matches(usize::MAX)?.len() as i32))),
        "regexp_instr" => rows.collect(Int32Builder::new(), |own| {
            let is_end = own.number("endoption", 0..=1)? == 1;
            Ok(Some(
                own.chosen()?
                    .map_or(0, |(start, end)| own.text[..if is_end { end } else { start }].chars().count() as i32 + 1),
            ))
        }),
        "regexp_substr" => rows
            .collect(StringBuilder::new(), |own| Ok(own.chosen()?.map(|(start, end)| own.text[start..end].to_owned()))),
        "regexp_substring" => rows.collect(StringBuilder::new(), |own| {
            Ok(own.captured()?.pop().and_then(|mut groups| groups.swap_remove(0)))
        }),
        "regexp_match" => rows.collect(lists(), |own| Ok(own.captured()?.pop())),
        "regexp_matches" => {
            rows.collect(ListBuilder::new(lists()), |own| Ok(Some(own.captured()?.into_iter().map(Some))))
        }
        "regexp_split_to_array" => rows.collect(lists(), |own| own.split().map(Some)),
        _ => {
            let mut bytes_left = REPLACED_BYTES_MAX;
            rows.collect(StringBuilder::new(), |own| own.replaced(&mut bytes_left).map(Some))
        }
    }
}

/// The rows of a call.
struct Searches<'a> {
    args: &'a ScalarFunctionArgs,
    name: &'a str,
}

thread_local! {
    /// Compiled patterns by their text and flags. A view calls a function for a few rows at a time.
    static COMPILED: std::cell::RefCell<HashMap<(String, String), Arc<Pattern>>> = Default::default();
}
const COMPILED_MAX: usize = 32;

impl Searches<'_> {
    /// Computes a result for each row. It is NULL if an argument is NULL.
    fn collect<T>(
        &self,
        mut results: impl ArrayBuilder + Extend<Option<T>>,
        mut each: impl FnMut(&Search<'_, '_>) -> Result<Option<T>>,
    ) -> Result<ArrayRef> {
        let columns = (0..self.args.args.len()).map(|at| Argument::texts(self.args, at)).collect::<Result<Vec<_>>>()?;
        let parameters = parameters(self.name, &self.args.arg_fields);
        let mut previous: Option<((&str, &str), Arc<Pattern>)> = None;
        let mut values = Vec::new();
        for row in 0..self.args.number_rows {
            values.clear();
            values.extend(columns.iter().map_while(|column| column.text(row)));
            if values.len() < columns.len() {
                results.extend([None]);
                continue;
            }
            check_interruption().map_err(external)?;
            let argument = |name: &str| values.get(2 + parameters.iter().position(|own| *own == name)?).copied();
            let source = (values[1], argument("flags").unwrap_or_default());
            let pattern = previous
                .take()
                .filter(|(own, _)| *own == source)
                .map_or_else(|| self.compiled(source), |(_, own)| Ok(own))?;
            results.extend([each(&Search {
                text: values[0],
                pattern: &pattern,
                is_global: source.1.contains('g'),
                argument: &argument,
            })?]);
            previous = Some((source, pattern));
        }
        Ok(results.finish())
    }

    fn compiled(&self, (pattern, flags): (&str, &str)) -> Result<Arc<Pattern>> {
        if flags.contains('g') && !matches!(self.name, "regexp_matches" | "regexp_replace") {
            return Err(failure(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("{}() does not support the \"global\" option", self.name),
            ));
        }
        COMPILED.with_borrow_mut(|compiled| {
            let key = (pattern.to_owned(), flags.replace('g', ""));
            if let Some(known) = compiled.get(&key) {
                return Ok(Arc::clone(known));
            }
            if compiled.len() >= COMPILED_MAX {
                compiled.clear();
            }
            let pattern = Arc::new(Pattern::new(&key.0, &key.1)?);
            Ok(Arc::clone(compiled.entry(key).or_insert(pattern)))
        })
    }
}

/// The arguments of one row.
struct Search<'a, 'b> {
    text: &'a str,
    pattern: &'a Pattern,
    is_global: bool,
    argument: &'a dyn Fn(&str) -> Option<&'b str>,
}

impl Search<'_, '_> {
    /// Reads the numeric argument `name`. Its default is the smallest allowed value.
    fn number(&self, name: &str, allowed: std::ops::RangeInclusive<usize>) -> Result<usize> {
        let Some(text) = (self.argument)(name) else { return Ok(*allowed.start()) };
        let number = text.parse().ok().filter(|number| allowed.contains(number));
        number.ok_or_else(|| {
            failure(sqlstate::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": {text}"))
        })
    }

    fn matches(&self, count: usize) -> Result<Vec<Groups>> {
        let mut starts = self.text.char_indices().map(|(at, _)| at).chain([self.text.len()]);
        starts
            .nth(self.number("start", 1..=usize::MAX)? - 1)
            .map_or(Ok(vec![]), |start| self.pattern.find(self.text, start, count))
    }

    /// The bytes of the group `subexpr` in the match `n`.
    fn chosen(&self) -> Result<Option<(usize, usize)>> {
        let nth = self.number("n", 1..=usize::MAX)?;
        let group = self.number("subexpr", 0..=usize::MAX)?;
        Ok(self
            .matches(nth)?
            .get(nth - 1)
            .and_then(|groups| *groups.get(if (group, groups.len()) == (1, 1) { 0 } else { group })?))
    }

    /// For each match, the texts of the groups, or the whole match if there are none.
    fn captured(&self) -> Result<Vec<Vec<Option<String>>>> {
        let text = |group: &Option<(usize, usize)>| group.map(|(start, end)| self.text[start..end].to_owned());
        let matches = self.matches(if self.is_global { usize::MAX } else { 1 })?;
        Ok(matches.iter().map(|groups| groups.iter().skip(usize::from(groups.len() > 1)).map(text).collect()).collect())
    }

    fn split(&self) -> Result<Vec<Option<String>>> {
        let mut parts = Vec::new();
        let mut from = 0;
        for (start, end) in self.matches(usize::MAX)?.iter().filter_map(|groups| groups[0]) {
            // Empty matches at the ends of the text and directly after another match do not split it.
            if start < self.text.len() && end > from {
                parts.push(Some(self.text[from..start].to_owned()));
                from = end;
            }
        }
        parts.push(Some(self.text[from..].to_owned()));
        Ok(parts)
    }

    fn replaced(&self, bytes_left: &mut usize) -> Result<String> {
        let nth = if (self.argument)("n").is_some() {
            self.number("n", 0..=usize::MAX)?
        } else {
            usize::from(!self.is_global)
        };
        let mut out = String::new();
        let mut from = 0;
        for groups in self.matches(if nth == 0 { usize::MAX } else { nth })?.iter().skip(nth.saturating_sub(1)) {
            let Some((start, end)) = groups[0] else { continue };
            check_interruption().map_err(external)?;
            check_memory("regexp_replace", REPLACED_BYTES_MAX - *bytes_left + out.len()).map_err(external)?;
            out.push_str(&self.text[from..start]);
            from = end;
            let mut rest = (self.argument)("replacement").unwrap_or_default().chars().peekable();
            while let Some(character) = rest.next() {
                match rest.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                    None | Some('\\') => out.push(character),
                    Some(group) => {
                        let group = groups.get(group.to_digit(10).unwrap_or(0) as usize).copied().flatten();
                        out.extend(group.map(|(start, end)| &self.text[start..end]));
                    }
                }
                if out.len() > *bytes_left {
                    return Err(failure(
                        sqlstate::PROGRAM_LIMIT_EXCEEDED,
                        format!("regexp_replace returns at most {REPLACED_BYTES_MAX} bytes"),
                    ));
                }
            }
        }
        *bytes_left = bytes_left.saturating_sub(out.len());
        Ok(out + &self.text[from..])
    }
}
