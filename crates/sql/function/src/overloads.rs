//! Lets a scalar function be declared as one row of a table: a signature in PostgreSQL's types, and a closure (the
//! *body*) that computes one row. For example:
//!
//! ```text
//! ("date(timestamp) date; date(timestamptz) date", |row| …)
//! ```
//!
//! Most functions for times, JSON and strings are written in this way. This file parses the signatures, registers one
//! DataFusion function for each name, chooses among the overloads of that name, and converts the arguments.
//!
//! A signature reads `name(type, label type = default, type...) result`. A NULL argument gives a NULL result, unless its
//! type ends in `?`. Among the signatures of a name, the one that needs the fewest conversions is chosen. If strings or
//! NULLs leave a choice, the first is.
//!
//! A frequent function also has a kernel for whole columns, see `batch`.

mod batch;
mod row;
mod types;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature,
    Volatility,
};
use daybook_search::Configuration;
use daybook_text::{SqlError, sqlstate};
use daybook_value::{CapturedType, Subtype, Zone};

use crate::work_limit::check_interruption;
use crate::{
    captured_types, external, json, lock_keys, search, strings, time, to_char, to_char_number, to_timestamp, vectors,
};
use batch::Kernel;
pub(super) use batch::{Batch, Kernels, map_values};
use row::Body;
pub(super) use row::{Answer, Datum, FunctionTable, Row};
pub use types::Type;

/// The maximum output of one call for a batch of rows. Arrow's offsets have 31 bits.
pub(super) const RESULT_BYTES_MAX: usize = 1 << 30;
/// The rows between two checks for an interruption. Many functions need less time for a row than one check does.
const UNCHECKED_ROWS_MAX: usize = 8;

static OVERLOADS: LazyLock<BTreeMap<&'static str, Vec<Overload>>> = LazyLock::new(|| {
    let others = [strings::TABLE, lock_keys::TABLE, to_char::TABLE, to_char_number::TABLE, to_timestamp::TABLE];
    let mut kernels = BTreeMap::new();
    for (signatures, kernel) in
        time::KERNELS.into_iter().chain([json::KERNELS, search::KERNELS, vectors::KERNELS]).flatten()
    {
        kernels.extend(signatures.split("; ").map(|signature| (signature, *kernel)));
    }

    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let tables = time::TABLES.into_iter().chain(json::TABLES).chain(others).chain(captured_types::TABLES);
    let tables = tables.chain(search::TABLES);
    for (signatures, body) in tables.flatten() {
        for signature in signatures.split("; ").flat_map(for_each_range) {
            let (name, overload) = Overload::parse(signature, *body).expect("the signatures are constants");
            all.entry(name).or_default().push(Overload { kernel: kernels.remove(signature), ..overload });
        }
    }
    assert!(kernels.is_empty(), "these kernels have no body: {:?}", kernels.keys());
    all
});
static ANY: LazyLock<Signature> = LazyLock::new(|| {
    Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Immutable)
});

pub(super) fn functions(session_zone: &str) -> Vec<Arc<ScalarUDF>> {
    OVERLOADS.keys().map(|name| Arc::new(function(name, session_zone))).collect()
}

/// The function with this name. Planning a call fails if there is none.
pub fn function(name: &'static str, session_zone: &str) -> ScalarUDF {
    Overloaded { name, zone: session_zone.to_owned(), given: None }.into()
}

/// The name of the function for an operator, if a signature declares it.
pub fn operator_function(symbol: &str) -> Option<&'static str> {
    OVERLOADS.get_key_value(format!("operator{symbol}").as_str()).map(|(name, _)| *name)
}

/// The types that the signature of a call has for each argument, and for the result. `None` if it has no signature.
pub fn parameter_types(call: &ScalarFunction, schema: &DFSchema) -> Result<Option<(Vec<Type>, Type)>> {
    let Some(own) = call.func.inner().downcast_ref::<Overloaded>() else { return Ok(None) };
    let given: Vec<_> = call.args.iter().map(|argument| Type::of_expr(argument, schema)).collect();
    let overload = choose(own.name, &given)?;
    let wanted = overload.each_parameter().take(given.len()).map(|parameter| parameter.kind.clone());
    Ok(Some((wanted.collect(), overload.result.clone())))
}

/// The labels and defaults of a function that has only one signature.
pub fn parameters(name: &str) -> Option<&'static [Parameter]> {
    if let [only] = &OVERLOADS.get(name)?[..] { Some(&only.parameters) } else { None }
}

/// Records the types of a call's arguments, because optimization can change the annotation that tells JSON from text.
/// Also checks constants and gives query parameters their types.
pub fn bind(call: &mut ScalarFunction, schema: &DFSchema) -> Result<()> {
    let Some(own) = call.func.inner().downcast_ref::<Overloaded>() else { return Ok(()) };
    let given: Vec<_> = call.args.iter().map(|argument| Type::of_expr(argument, schema)).collect();
    let overload = choose(own.name, &given)?;
    json::check_keys(own.name, &given).map_err(external)?;
    for (argument, parameter) in call.args.iter_mut().zip(overload.each_parameter()) {
        match (argument, &parameter.kind) {
            (Expr::Placeholder(open), kind)
                if open.field.is_none() && (kind.is_json() || kind.data_type(&own.zone) != DataType::Utf8) =>
            {
                open.field = Some(kind.field("", &own.zone));
            }
            (Expr::Literal(ScalarValue::Utf8(Some(text)), _), Type::Json | Type::Jsonb) => {
                drop(json::parse(text).map_err(external)?)
            }
            (Expr::Literal(ScalarValue::Utf8(Some(name)), _), _) if parameter.label == search::CONFIGURATION => {
                Configuration::named(name).map_err(external)?;
            }
            _ => {}
        }
    }
    call.func = Arc::new(Overloaded { given: Some(given), ..own.clone() }.into());
    Ok(())
}

/// The types that [`bind`] has recorded. `None` for a function that has no table of signatures.
pub fn argument_types(call: &ScalarFunction) -> Option<&[Type]> {
    call.func.inner().downcast_ref::<Overloaded>()?.given.as_deref()
}

/// Makes a call equal to the one that a session in UTC has.
pub fn move_to_utc(call: &mut ScalarFunction) {
    if let Some(own) = call.func.inner().downcast_ref::<Overloaded>().filter(|own| own.zone != "UTC") {
        call.func = Arc::new(Overloaded { zone: "UTC".to_owned(), ..own.clone() }.into());
    }
}

/// Whether the call converts an argument to `timestamptz`, and so uses the time zone of the session.
pub fn adds_time_zone(call: &ScalarFunction) -> bool {
    let Some(Overloaded { name, given: Some(given), .. }) = call.func.inner().downcast_ref::<Overloaded>() else {
        return false;
    };
    let is_converted = |(given, wanted): (&Type, &Parameter)| wanted.kind == Type::Timestamptz && *given != wanted.kind;
    choose(name, given).is_ok_and(|overload| given.iter().zip(overload.each_parameter()).any(is_converted))
}

/// Refuses a `text` where the function takes a time or a number. In `given`, string constants have the type `Null`.
pub fn check_texts(call: &ScalarFunction, given: &[Type]) -> Result<()> {
    let own = call.func.inner().downcast_ref::<Overloaded>();
    let Some(overload) = own.and_then(|own| choose(own.name, given).ok()) else { return Ok(()) };
    for (given, Parameter { kind, .. }) in given.iter().zip(overload.each_parameter()) {
        if *given == Type::Text && (kind.is_temporal() || (Type::Bool..=Type::Numeric).contains(kind)) {
            return Err(crate::failure(
                sqlstate::UNDEFINED_FUNCTION,
                format!("{} does not accept text here; cast it to a type such as {kind}", call.name()),
            ));
        }
    }
    Ok(())
}

pub struct Parameter {
    pub label: &'static str,
    /// The text of the value.
    pub default: Option<&'static str>,
    kind: Type,
    takes_null: bool,
}

struct Overload {
    parameters: Vec<Parameter>,
    /// The last parameter takes any number of arguments.
    is_variadic: bool,
    result: Type,
    body: Body,
    kernel: Option<Kernel>,
}

impl Overload {
    fn parse(signature: &'static str, body: Body) -> Option<(&'static str, Self)> {
        let (name, rest) = signature.split_once('(')?;
        let (list, result) = rest.split_once(") ")?;
        let parameters = list.trim_end_matches('.').split(", ").map(|text| {
            let (text, default) = text.split_once(" = ").map_or((text, None), |(text, default)| (text, Some(default)));
            let (label, kind) = text.split_once(' ').unwrap_or(("", text));
            Some(Parameter {
                label,
                default,
                kind: Type::named(kind.trim_end_matches('?'))?,
                takes_null: kind.ends_with('?'),
            })
        });
        let parameters = parameters.collect::<Option<_>>()?;
        let is_variadic = list.ends_with("...");
        Some((name, Self { parameters, is_variadic, result: Type::named(result)?, body, kernel: None }))
    }

    fn each_parameter(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().chain(self.parameters.last().into_iter().cycle())
    }

    /// The type of the elements of its ranges, if it has any.
    fn subtype(&self) -> Option<Subtype> {
        self.parameters.iter().map(|parameter| &parameter.kind).chain([&self.result]).find_map(|kind| match kind {
            Type::Captured(CapturedType::Range(subtype)) => Some(*subtype),
            _ => None,
        })
    }

    fn cost(&self, given: &[Type]) -> Option<u32> {
        let fits = given.len() == self.parameters.len() || self.is_variadic && given.len() + 1 >= self.parameters.len();
        fits.then(|| given.iter().zip(self.each_parameter()).map(|(given, wanted)| given.cost(&wanted.kind)).sum())?
    }
}

/// One signature for each range type if `signature` has `anyrange`, and otherwise only itself.
fn for_each_range(signature: &'static str) -> Vec<&'static str> {
    if !signature.contains("anyrange") {
        return vec![signature];
    }
    // The signatures are computed once, and are needed until the process ends.
    let specific = |subtype: Subtype| -> &'static str {
        signature.replace("anyrange", subtype.range_name()).replace("anyelement", subtype.name()).leak()
    };
    Subtype::ALL.map(specific).to_vec()
}

/// The overload whose conversions cost the least. A tie is an error, unless a string or a NULL among the arguments
/// leaves the choice open.
fn choose(name: &str, given: &[Type]) -> Result<&'static Overload> {
    let fitting = || OVERLOADS.get(name).into_iter().flatten().filter_map(|each| Some((each.cost(given)?, each)));
    let is_open = given.iter().any(|kind| matches!(kind, Type::Text | Type::Null));
    let (sqlstate, problem) = match fitting().min_by_key(|(cost, _)| *cost) {
        Some((least, best)) if is_open || fitting().filter(|(cost, _)| *cost == least).count() == 1 => return Ok(best),
        Some(_) => (sqlstate::AMBIGUOUS_FUNCTION, "is not unique"),
        None => (sqlstate::UNDEFINED_FUNCTION, "does not exist"),
    };
    let types: Vec<_> = given.iter().map(Type::to_string).collect();
    let message = match name.strip_prefix("operator") {
        Some(operator) => format!("operator {problem}: {}", types.join(&format!(" {operator} "))),
        None if matches!(given, [Type::Captured(_)]) && name.ends_with("_in") => {
            format!("cannot cast type {} to {}", types.concat(), name.trim_end_matches("_in"))
        }
        None => format!("function {name}({}) {problem}", types.join(", ")),
    };
    Err(external(SqlError::new(sqlstate, message).with_hint("you might need to add explicit type casts")))
}

/// Each argument has `rows` values, or one value for all rows.
///
/// The kernel is tried first. If it declines these values, the body runs for each row.
fn evaluate(name: &str, given: &[Type], arguments: &[ArrayRef], rows: usize, zone: &str) -> Result<ArrayRef> {
    let overload = choose(name, given)?;
    let columns = arguments.iter().zip(given).zip(overload.each_parameter());
    let columns =
        columns.map(|((values, given), wanted)| row::Column::of(&given.convert(values, &wanted.kind, zone)?));
    let columns = columns.collect::<Result<Vec<_>>>()?;

    let result_type = overload.result.data_type(zone);
    let first = Row { name, given, columns: &columns, index: 0, zone: Zone::named(zone), subtype: overload.subtype() };
    if let Some(kernel) = overload.kernel {
        check_interruption().map_err(external)?;
        if let Some(results) = kernel(&Batch { first, result: &result_type, rows }) {
            return Ok(results);
        }
    }

    let strict: Vec<_> = (0..columns.len())
        .zip(overload.each_parameter())
        .filter(|(at, wanted)| !wanted.takes_null && columns[*at].has_nulls)
        .collect();
    let mut results = Vec::with_capacity(rows);
    let mut bytes = 0;
    for index in 0..rows {
        if index % UNCHECKED_ROWS_MAX == 0 {
            check_interruption().map_err(external)?;
        }
        let row = Row { index, ..first };
        let is_null = strict.iter().any(|(at, _)| row.is_null(*at));
        let result = if is_null { Datum::Null } else { (overload.body)(&row).map_err(external)? };
        bytes += result.bytes();
        if bytes > RESULT_BYTES_MAX {
            return Err(crate::failure(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the results of {name} exceed {RESULT_BYTES_MAX} bytes"),
            ));
        }
        results.push(result);
    }
    row::array(results, &result_type)
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Overloaded {
    name: &'static str,
    zone: String,
    /// Set by [`bind`].
    given: Option<Vec<Type>>,
}

impl Overloaded {
    fn given(&self, fields: &[FieldRef]) -> Vec<Type> {
        self.given.clone().unwrap_or_else(|| fields.iter().map(|field| Type::of_field(field)).collect())
    }
}

impl ScalarUDFImpl for Overloaded {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the signature of {} must be chosen by the fields of its arguments", self.name)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(choose(self.name, &self.given(args.arg_fields))?.result.field(self.name, &self.zone))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arguments = args.args.iter().map(|value| value.to_array(1)).collect::<Result<Vec<_>>>()?;
        evaluate(self.name, &self.given(&args.arg_fields), &arguments, args.number_rows, &self.zone)
            .map(ColumnarValue::Array)
    }
}
