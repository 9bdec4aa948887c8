//! Wraps those of DataFusion's scalar functions whose results differ from PostgreSQL's for some arguments, or whose
//! work needs a limit. For example, `array_length` of an empty array must be NULL, and `lpad` must not allocate
//! gigabytes.
//!
//! Each wrapper keeps the name of its function, and so replaces it. It checks or changes the arguments, usually calls
//! DataFusion's implementation (`inner`), and corrects the result. The comment of each one states the rule of
//! PostgreSQL, or the limit, that it adds.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, ListArray, StringArray, UInt32Array, make_comparator,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{SortOptions, cast, nullif, sort, take};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use daybook_text::sqlstate;

use crate::text::texts_of;
use crate::work_limit::{
    Argument, PRODUCT_MAX, check_growth, check_interruption, check_memory, in_pieces, total_product,
};
use crate::{external, failure};

/// Characters per line of base64 (RFC 2045).
const BASE64_LINE: usize = 76;
/// The maximum total output of `lpad` or `rpad` for a batch of rows.
const PADDED_BYTES_MAX: i64 = 256 * 1024 * 1024;

pub(super) static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let all = SessionStateDefaults::default_scalar_functions().into_iter();
    all.filter(|inner| correction(inner.name()).is_some()).map(|inner| Arc::new(Corrected(inner).into())).collect()
});

type Correction = fn(&ScalarUDF, ScalarFunctionArgs) -> Result<ArrayRef>;

fn correction(name: &str) -> Option<Correction> {
    Some(match name {
        "array_append" | "array_prepend" => add_element,
        "array_has" => array_has,
        "array_has_all" | "array_has_any" => array_contains,
        "array_element" | "array_slice" | "lpad" | "rpad" => not_negative,
        "signum" => sign,
        "split_part" => split_part,
        "trunc" => truncate,
        "array_length" => array_length,
        "array_remove_all" => array_remove,
        "coalesce" => original,
        "decode" => decode,
        "encode" => encode,
        "chr" => positive,
        "levenshtein" | "btrim" | "ltrim" | "rtrim" => quadratic,
        "strpos" => position,
        "replace" => replace,
        "array_to_string" | "array_repeat" | "array_resize" => repeating,
        "generate_series" | "range" => series,
        "ln" | "log" | "log10" | "exp" | "power" | "asin" | "acos" | "acosh" | "atanh" => in_domain,
        _ => return None,
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Corrected(Arc<ScalarUDF>);

impl ScalarUDFImpl for Corrected {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        static OWN: LazyLock<Signature> = LazyLock::new(|| Signature::user_defined(Volatility::Immutable));
        if self.name() == "array_has" { &OWN } else { self.0.signature() }
    }

    fn coerce_types(&self, arguments: &[DataType]) -> Result<Vec<DataType>> {
        if self.name() == "array_has" {
            // DataFusion refuses a decimal beside another number type, which the typing pass converts.
            if let [DataType::List(item), value] = arguments
                && (item.data_type().is_decimal() && value.is_numeric()
                    || item.data_type().is_numeric() && value.is_decimal())
            {
                return Ok(arguments.to_vec());
            }
            let fields: Vec<_> = arguments.iter().map(|kind| Arc::new(Field::new("", kind.clone(), true))).collect();
            return Ok(fields_with_udf(&fields, &*self.0)?.iter().map(|field| field.data_type().clone()).collect());
        }
        // The typing pass reads the string in `coalesce(tags, '{}')` as an array.
        let array = arguments.iter().find(|kind| self.name() == "coalesce" && matches!(kind, DataType::List(_)));
        let kinds = arguments.iter().map(|kind| array.filter(|_| kind.is_string()).unwrap_or(kind));
        self.0.coerce_types(&kinds.cloned().collect::<Vec<_>>())
    }

    fn short_circuits(&self) -> bool {
        self.0.short_circuits()
    }

    fn conditional_arguments<'a>(&self, args: &'a [Expr]) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.0.conditional_arguments(args)
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.0.return_type(arguments)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(args)
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        // Identities such as `power(x, 0) = 1` do not hold for NULL.
        if matches!(self.name(), "power" | "log") {
            Ok(ExprSimplifyResult::Original(args))
        } else {
            self.0.simplify(args, info)
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        check_interruption().map_err(external)?;
        let data_type = args.return_type().clone();
        let result = correction(self.name()).unwrap_or(original)(&self.0, args)?;
        Ok(ColumnarValue::Array(cast(&result, &data_type)?))
    }
}

fn original(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let rows = args.number_rows;
    inner.invoke_with_args(args)?.into_array(rows)
}

/// Limits the work of the functions that compare each character of one text with each character of another.
fn quadratic(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    in_pieces(inner.name(), args, &|args| original(inner, args))
}

/// DataFusion's search is faster for short texts, but can take quadratic time.
fn position(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    if total_product(&args)? <= PRODUCT_MAX {
        return original(inner, args);
    }

    let texts = Argument::texts(&args, 0)?;
    let parts = Argument::texts(&args, 1)?;
    let positions = (0..args.number_rows).map(|row| {
        check_interruption().map_err(external)?;
        let find = |(text, part): (&str, &str)| text.find(part).map_or(0, |at| text[..at].chars().count() as i64 + 1);
        Ok(texts.text(row).zip(parts.text(row)).map(find))
    });
    Ok(Arc::new(positions.collect::<Result<Int64Array>>()?))
}

fn replace(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let texts = Argument::texts(&args, 0)?;
    let olds = Argument::texts(&args, 1)?;
    let news = Argument::texts(&args, 2)?;
    let growth = |row, count: fn(&str, &str) -> usize| {
        let text = texts.text(row)?;
        let old = olds.text(row).filter(|old| !old.is_empty())?;
        Some(news.text(row)?.len().checked_sub(old.len())? * count(text, old))
    };
    let check = |count| check_growth(inner.name(), (0..args.number_rows).filter_map(|row| growth(row, count)));

    // The matches are counted only if their largest possible number is too high.
    check(|text, old| text.len() / old.len())
        .or_else(|_| check(|text, old| text.matches(old).count()))
        .map_err(external)?;
    original(inner, args)
}

/// Limits the result of the functions that repeat an argument as often as another one says.
fn repeating(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let name = inner.name();
    let rows = 0..args.number_rows;
    let bytes_of = |at: usize| Argument::any(&args, at).map(|values| values.value_bytes());

    let checked = if name == "array_to_string" {
        let lists = Argument::any(&args, 0)?;
        let texts = (1..args.args.len()).map(|at| Argument::texts(&args, at)).collect::<Result<Vec<_>>>()?;
        let added = |row| texts.iter().filter_map(|texts| texts.text(row)).map(str::len).sum::<usize>();
        check_growth(name, rows.map(|row| lists.elements(row).saturating_mul(added(row))))
    } else {
        let bytes = match (name, args.args.len()) {
            ("array_repeat", _) => bytes_of(0)?,
            (_, 3) => bytes_of(2)?,
            _ => size_of::<i64>(),
        };
        let counts = Argument::counts(&args, 1)?;
        check_growth(name, rows.map(|row| counts.count(row).saturating_mul(bytes)))
    };
    checked.map_err(external)?;
    original(inner, args)
}

/// Limits the length of a series whose bounds come from a row, because it is computed as one array.
fn series(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let arrays = args.args.iter().map(|value| value.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
    let number = |at: usize, row: usize| {
        let numbers = arrays.get(at)?.as_primitive_opt::<Int64Type>()?;
        numbers.is_valid(row).then(|| i128::from(numbers.value(row)))
    };
    let length = |row: usize| {
        let distance = if arrays.len() == 1 { number(0, row)? } else { number(1, row)? - number(0, row)? };
        let step = if arrays.len() == 3 { number(2, row)? } else { 1 };
        usize::try_from(distance.checked_div(step)?).ok()
    };

    let elements = (0..args.number_rows).filter_map(length).fold(0, usize::saturating_add);
    check_memory(inner.name(), elements.saturating_mul(size_of::<i64>())).map_err(external)?;
    original(inner, args)
}

fn doubles(array: &ArrayRef) -> Result<Vec<Option<f64>>> {
    Ok(cast(array, &DataType::Float64)?.as_primitive::<Float64Type>().iter().collect())
}

/// A NULL that results from CASE or `nullif` still refers to the elements of the array that it replaced. They are removed
/// first, because these functions would copy them.
fn add_element(inner: &ScalarUDF, mut args: ScalarFunctionArgs) -> Result<ArrayRef> {
    for value in &mut args.args {
        match value {
            ColumnarValue::Array(lists) if lists.data_type().is_nested() && lists.null_count() > 0 => {
                let rows: UInt32Array = (0..lists.len()).map(|row| lists.is_valid(row).then_some(row as u32)).collect();
                *lists = take(lists, &rows, None)?;
            }
            ColumnarValue::Scalar(constant) if constant.is_null() => {
                *constant = ScalarValue::try_new_null(&constant.data_type())?;
            }
            _ => {}
        }
    }
    original(inner, args)
}

/// `x = ANY(array)` is false for an empty array, and NULL if nothing matches and an element is NULL.
fn array_has(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    // DataFusion would search all of a constant list for each row.
    if let [ColumnarValue::Scalar(ScalarValue::List(list)), ColumnarValue::Array(values)] = &args.args[..]
        && list.is_valid(0)
        && list.value_type() == *values.data_type()
        && !(values.data_type().is_floating() || values.data_type().is_nested() || values.data_type().is_null())
    {
        return search_sorted(&sort(&list.value(0), None)?, values);
    }

    let lists = args.args[0].to_array(args.number_rows)?;
    let found = original(inner, args)?;
    let (Some(lists), Some(matches)) = (lists.as_list_opt::<i32>(), found.as_boolean_opt()) else { return Ok(found) };
    let results = lists.iter().zip(matches).map(|(list, found)| match list? {
        list if list.is_empty() => Some(false),
        list => found.filter(|found| *found || list.logical_null_count() == 0),
    });
    Ok(Arc::new(results.collect::<BooleanArray>()))
}

/// `= ANY(items)` for each of `values`.
fn search_sorted(items: &ArrayRef, values: &ArrayRef) -> Result<ArrayRef> {
    let compare = make_comparator(items, values, SortOptions::default())?;
    let indexes = Vec::from_iter(0..items.len());
    let results = (0..values.len()).map(|row| {
        let is_found = values.is_valid(row) && indexes.binary_search_by(|item| compare(*item, row)).is_ok();
        (is_found || items.is_empty() || values.is_valid(row) && items.null_count() == 0).then_some(is_found)
    });
    Ok(Arc::new(results.collect::<BooleanArray>()))
}

/// `@>` and `&&`, in which a NULL element matches nothing.
fn array_contains(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let wanted = args.args[1].to_array(args.number_rows)?;
    let (Some(lists), Some(wanted)) = (lists.as_list_opt::<i32>(), wanted.as_list_opt::<i32>()) else {
        return original(inner, args);
    };
    let items = cast(wanted.values(), lists.values().data_type())?;
    let compare = make_comparator(lists.values(), &items, SortOptions::default())?;
    let item_indexes = |lists: &ListArray, row: usize| lists.offsets()[row] as usize..lists.offsets()[row + 1] as usize;
    let needs_all = inner.name() == "array_has_all";
    let holds = |row: usize| -> Result<bool> {
        for item in item_indexes(wanted, row) {
            check_interruption().map_err(external)?;
            let is_found = items.is_valid(item) && item_indexes(lists, row).any(|at| compare(at, item).is_eq());
            if is_found != needs_all {
                return Ok(is_found);
            }
        }
        Ok(needs_all)
    };
    let results =
        (0..lists.len()).map(|row| (lists.is_valid(row) && wanted.is_valid(row)).then(|| holds(row)).transpose());
    Ok(Arc::new(results.collect::<Result<BooleanArray>>()?))
}

/// Delimiters are found from the start, also if fields are counted from the end. That matters if they overlap.
fn split_part(inner: &ScalarUDF, mut args: ScalarFunctionArgs) -> Result<ArrayRef> {
    if !matches!(args.args[2], ColumnarValue::Scalar(ScalarValue::Int64(Some(0..)))) {
        let texts = texts_of(&args, 0)?;
        let delimiters = texts_of(&args, 1)?;
        let positions = cast(&args.args[2].to_array(args.number_rows)?, &DataType::Int64)?;
        let from_start =
            texts.iter().zip(&delimiters).zip(positions.as_primitive::<Int64Type>()).map(|((text, delimiter), at)| {
                let text = text?;
                let delimiter = delimiter?;
                let at = at?;
                let fields = if delimiter.is_empty() { 1 } else { text.split(delimiter).count() as i64 };
                Some(if (-fields..0).contains(&at) { fields + 1 + at } else { at })
            });
        args.args[2] = ColumnarValue::Array(Arc::new(from_start.collect::<Int64Array>()));
    }
    original(inner, args)
}

/// A negative subscript or length has the effect of zero. It does not count from the end.
fn not_negative(inner: &ScalarUDF, mut args: ScalarFunctionArgs) -> Result<ArrayRef> {
    for value in args.args.iter_mut().skip(1).filter(|value| value.data_type() == DataType::Int64) {
        let numbers =
            value.to_array(args.number_rows)?.as_primitive::<Int64Type>().unary::<_, Int64Type>(|number| number.max(0));
        let is_padding = inner.name().ends_with("pad");
        let padded_bytes = if is_padding { numbers.iter().flatten().fold(0, i64::saturating_add) } else { 0 };
        if padded_bytes > PADDED_BYTES_MAX {
            return Err(failure(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("requested length too large: {} returns at most {PADDED_BYTES_MAX} bytes", inner.name()),
            ));
        }
        check_memory(inner.name(), padded_bytes as usize).map_err(external)?;
        *value = ColumnarValue::Array(Arc::new(numbers));
    }
    original(inner, args)
}

/// Zero keeps its sign.
fn truncate(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    match args.args[0].to_array(args.number_rows)?.as_primitive_opt::<Float64Type>() {
        Some(values) if args.args.len() == 1 => Ok(Arc::new(values.unary::<_, Float64Type>(f64::trunc))),
        _ => original(inner, args),
    }
}

/// The sign of NaN is 0.
fn sign(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let signs = cast(&original(inner, args)?, &DataType::Float64)?;
    Ok(Arc::new(
        signs.as_primitive::<Float64Type>().unary::<_, Float64Type>(|sign| if sign.is_nan() { 0.0 } else { sign }),
    ))
}

/// An empty array has no dimensions.
fn array_length(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let lengths = original(inner, args)?;
    let is_empty: BooleanArray = doubles(&lengths)?.iter().map(|length| Some(*length == Some(0.0))).collect();
    Ok(nullif(&lengths, &is_empty)?)
}

/// NULL removes the NULL elements.
fn array_remove(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let Some(lists) = lists.as_list_opt::<i32>() else { return original(inner, args) };
    let (item, offsets, values, nulls) = lists.clone().into_parts();
    let unwanted = cast(&args.args[1].to_array(args.number_rows)?, values.data_type())?;
    let compare = make_comparator(&values, &unwanted, SortOptions::default())?;
    let mut kept = Vec::new();
    let mut lengths = Vec::new();
    for (row, ends) in offsets.windows(2).enumerate() {
        let before = kept.len();
        kept.extend((ends[0] as u32..ends[1] as u32).filter(|at| compare(*at as usize, row).is_ne()));
        lengths.push(kept.len() - before);
    }
    let values = take(&values, &UInt32Array::from(kept), None)?;
    Ok(Arc::new(ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, nulls)?))
}

/// Base64 has padding, and a line break after each full line of data.
fn encode(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    if texts_of(&args, 1)?.iter().next() != Some(Some("base64")) {
        return original(inner, args);
    }
    let complete = |text: &str| {
        let mut lines = String::new();
        for line in text.as_bytes().chunks(BASE64_LINE) {
            lines.push_str(&String::from_utf8_lossy(line));
            lines.extend((line.len() == BASE64_LINE).then_some('\n'));
        }
        lines + &"=".repeat(text.len().next_multiple_of(4) - text.len())
    };
    let texts = cast(&original(inner, args)?, &DataType::Utf8)?;
    Ok(Arc::new(texts.as_string::<i32>().iter().map(|text| text.map(complete)).collect::<StringArray>()))
}

/// White space is ignored.
fn decode(inner: &ScalarUDF, mut args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let texts: StringArray =
        texts_of(&args, 0)?.iter().map(|text| Some(text?.replace([' ', '\t', '\r', '\n'], ""))).collect();
    args.args[0] = ColumnarValue::Array(cast(&texts, &args.args[0].data_type())?);
    original(inner, args)
}

/// Refuses a first argument that is not positive. For `chr`, that is because a text cannot have the character 0.
fn positive(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    match doubles(&args.args[0].to_array(args.number_rows)?)?.into_iter().flatten().find(|number| *number <= 0.0) {
        Some(number) => Err(failure(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("the first argument of {} must be positive, not {number}", inner.name()),
        )),
        None => original(inner, args),
    }
}

/// An undefined result or an overflow is an error instead of NaN or an infinity.
fn in_domain(inner: &ScalarUDF, args: ScalarFunctionArgs) -> Result<ArrayRef> {
    let inputs =
        args.args.iter().map(|value| doubles(&value.to_array(args.number_rows)?)).collect::<Result<Vec<_>>>()?;
    let name = inner.name();
    let results = original(inner, args)?;
    for (row, result) in doubles(&results)?.into_iter().enumerate() {
        let Some(result) = result else { continue };
        let inputs = || inputs.iter().filter_map(|input| input[row]);
        let (sqlstate, problem) = if matches!(name, "ln" | "log" | "log10") && inputs().any(|input| input <= 0.0) {
            (sqlstate::INVALID_ARGUMENT_FOR_LOGARITHM, "undefined")
        } else if result.is_nan() && !inputs().any(f64::is_nan) {
            (
                if name == "power" {
                    sqlstate::INVALID_ARGUMENT_FOR_POWER_FUNCTION
                } else {
                    sqlstate::NUMERIC_VALUE_OUT_OF_RANGE
                },
                "undefined",
            )
        } else if name == "power"
            && inputs().next() == Some(f64::NEG_INFINITY)
            && inputs().any(|input| input.fract().abs() > 0.0)
        {
            (sqlstate::INVALID_ARGUMENT_FOR_POWER_FUNCTION, "undefined")
        } else if result == 0.0
            && matches!(name, "exp" | "power")
            && inputs().all(|input| input.is_finite() && input != 0.0)
            || result.is_infinite() && name != "atanh" && inputs().all(f64::is_finite)
        {
            (sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "out of range")
        } else {
            continue;
        };
        let inputs: Vec<_> = inputs().map(|input| format!("{input:?}")).collect();
        return Err(failure(
            sqlstate,
            format!("{name}({}) is {problem}; exclude such values with CASE", inputs.join(", ")),
        ));
    }
    Ok(results)
}
