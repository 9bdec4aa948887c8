//! Keeps the host's C library out of the results of SQL functions in JavaScript, because every server of a cluster must
//! compute the same views. Its `sin` or `pow` can differ in the last bit between versions and processors.
//!
//! The functions of `Math` are replaced by those of the crate `libm`. The operator `**` cannot be replaced, so it is refused.

use rquickjs::{Ctx, Function, Object};

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

/// IEEE 754 defines the exact results of the other functions, such as `sqrt` and `floor`.
const UNARY: [(&str, Unary); 19] = [
    ("acos", libm::acos),
    ("acosh", libm::acosh),
    ("asin", libm::asin),
    ("asinh", libm::asinh),
    ("atan", libm::atan),
    ("atanh", libm::atanh),
    ("cbrt", libm::cbrt),
    ("cos", libm::cos),
    ("cosh", libm::cosh),
    ("exp", libm::exp),
    ("expm1", libm::expm1),
    ("log", libm::log),
    ("log10", libm::log10),
    ("log1p", libm::log1p),
    ("log2", libm::log2),
    ("sin", libm::sin),
    ("sinh", libm::sinh),
    ("tan", libm::tan),
    ("tanh", libm::tanh),
];
const BINARY: [(&str, Binary); 3] = [("atan2", libm::atan2), ("hypot", libm::hypot), ("pow", power)];

/// An object with the replacements. They take only numbers.
pub(crate) fn portable_functions<'js>(context: &Ctx<'js>) -> rquickjs::Result<Object<'js>> {
    let functions = Object::new(context.clone())?;
    for (name, function) in UNARY {
        functions.set(name, Function::new(context.clone(), function)?)?;
    }
    for (name, function) in BINARY {
        functions.set(name, Function::new(context.clone(), function)?)?;
    }
    Ok(functions)
}

/// Unlike C, ECMAScript defines `1 ** NaN` and `1 ** Infinity` as NaN.
fn power(base: f64, exponent: f64) -> f64 {
    if base.abs() == 1.0 && !exponent.is_finite() { f64::NAN } else { libm::pow(base, exponent) }
}

/// Changes `**` to `*@*`, which is valid in a comment, a string or a regular expression, but not as an operator. So the result
/// compiles only if `source` does not use the operator. A power of a `BigInt` constant, as in `10n ** 18n`, is exact and stays.
pub(crate) fn with_invalid_powers(source: &str) -> String {
    let mut changed = String::with_capacity(source.len());
    for (at, character) in source.char_indices() {
        changed.push(character);
        if source[at..].starts_with("**") && !ends_with_bigint(&source[..at]) {
            changed.push('@');
        }
    }
    changed
}

fn ends_with_bigint(code: &str) -> bool {
    let Some(digits) = code.trim_end_matches(' ').strip_suffix('n') else { return false };
    let before = digits.trim_end_matches(|character: char| character.is_ascii_digit());
    before.len() < digits.len() && before.ends_with(|character| " \t\n([,:=+-*/%<>?".contains(character))
}
