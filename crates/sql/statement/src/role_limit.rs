//! Parses `ALTER ROLE … SET` and `RESET`, with which an administrator limits what the members of a role may use, such
//! as memory or the time of a statement. Values have units, as in `'30s'`. The same form is printed for dumps and
//! catalogs.
//!
//! `Limit::NONE` means unlimited. `Limit::EndUser` is a switch and not an amount: it says whether the default limits
//! for *end users* apply, who are the customers of an application. It is stored as 0 for `on`, and as `NONE` for `off`.

use daybook_auth::Limit;
use daybook_query::SqlError;
use daybook_text::{Token, TokenCursor};

/// PostgreSQL's units, with the largest first.
const TIME_UNITS: &[(&str, u64)] = &[("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)];
const SIZE_UNITS: &[(&str, u64)] = &[("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];

/// The text that `ALTER ROLE … SET` reads as this value.
pub fn limit_text(limit: Limit, value: u64) -> String {
    match (limit, value) {
        (Limit::EndUser, Limit::NONE) => "off".to_owned(),
        (Limit::EndUser, _) => "on".to_owned(),
        (_, Limit::NONE) => "-1".to_owned(),
        _ => match units(limit).iter().find(|(_, factor)| value > 0 && value.is_multiple_of(*factor)) {
            Some((unit, factor)) => format!("{}{unit}", value / factor),
            None => value.to_string(),
        },
    }
}

/// Reads a clause that begins with SET or RESET. `None` resets a limit.
pub(crate) fn changed_limits(words: &mut TokenCursor<'_>) -> Result<Vec<(Limit, Option<u64>)>, SqlError> {
    if words.accept(&["RESET", "ALL"]) {
        return Ok(Limit::ALL.iter().map(|limit| (*limit, None)).collect());
    }
    if words.accept(&["RESET"]) {
        return Ok(vec![(limit_name(words)?, None)]);
    }

    words.expect("SET")?;
    let limit = limit_name(words)?;
    if !(words.accept_token(&Token::Eq) || words.accept(&["TO"])) {
        return Err(words.unexpected("TO or ="));
    }
    let value = if words.accept(&["DEFAULT"]) { None } else { Some(limit_value(limit, words)?) };
    Ok(vec![(limit, value)])
}

pub(crate) fn limit_value(limit: Limit, words: &mut TokenCursor<'_>) -> Result<u64, SqlError> {
    let text = words.value()?;
    let value = match (limit, text.trim().to_ascii_lowercase().as_str()) {
        (Limit::EndUser, "on" | "true") => Some(0),
        (Limit::EndUser, "off" | "false") => Some(Limit::NONE),
        (Limit::EndUser, _) => None,
        (_, "-1") => Some(Limit::NONE),
        (Limit::StatementTime, time) => amount(limit, time).map(|time| if time == 0 { Limit::NONE } else { time }),
        (_, other) => amount(limit, other),
    };

    value.ok_or_else(|| {
        let names = Vec::from_iter(units(limit).iter().map(|(unit, _)| *unit)).join(", ");
        let hint = match limit {
            Limit::EndUser => "use on or off".to_owned(),
            _ if names.is_empty() => "use a whole number, or -1 for no limit".to_owned(),
            _ => format!("use a whole number with one of the units {names}, or -1 for no limit"),
        };
        SqlError::invalid_parameter(format!("invalid value for parameter \"{limit}\": \"{text}\"")).with_hint(hint)
    })
}

fn limit_name(words: &mut TokenCursor<'_>) -> Result<Limit, SqlError> {
    let name = words.dotted()?;
    name.parse::<Limit>().map_err(|_| {
        let names = Vec::from_iter(Limit::ALL.iter().map(|limit| limit.name())).join(", ");
        SqlError::unsupported(format!("parameter \"{name}\" cannot be set for a role"))
            .with_hint(format!("a role can have only these limits: {names}"))
    })
}

/// The server's settings write `MiB` for PostgreSQL's `MB`, so both are accepted.
fn amount(limit: Limit, text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.trim().replace("ib", "b").as_str() {
        "" => 1,
        unit => units(limit).iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

fn units(limit: Limit) -> &'static [(&'static str, u64)] {
    match limit {
        Limit::StatementTime | Limit::ProcessorTime => TIME_UNITS,
        Limit::Memory | Limit::QueryBytes | Limit::ParameterBytes | Limit::TemporaryBytes => SIZE_UNITS,
        Limit::EndUser | Limit::Connections | Limit::Statements | Limit::Subscriptions | Limit::Rate => &[],
    }
}
