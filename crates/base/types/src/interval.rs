//! Text forms of intervals.

/// Converts `1 day 04:05:06` to `1 day 04 hours 05 minutes 06 seconds`, for parsers that do not support PostgreSQL's
/// time notation.
pub fn interval_in_words(text: &str) -> String {
    let part = |word: &str| {
        let (sign, clock) = match word.strip_prefix('-') {
            Some(clock) => ("-", clock),
            None => ("", word.strip_prefix('+').unwrap_or(word)),
        };
        let mut parts = clock.split(':');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(hours), Some(minutes), seconds, None) => {
                let seconds = seconds.unwrap_or("0");
                format!("{sign}{hours} hours {sign}{minutes} minutes {sign}{seconds} seconds")
            }
            _ => word.to_owned(),
        }
    };
    text.split_whitespace().map(part).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
