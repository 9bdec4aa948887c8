//! Parses the query string of a request to the event store's HTTP API, such as `?from=10&limit=50`, and reports an
//! invalid value as a problem document. The listener has already refused the parameters that the route does not
//! declare.

use std::str::FromStr;

use axum::extract::Query;
use axum::http::Uri;
use daybook_listen::route::{Parameter, Problem};

pub const CATEGORY: Parameter =
    Parameter::query::<String>("category", "Only streams whose name has this text before the first hyphen.");
pub const LIMIT: Parameter =
    Parameter::query::<u32>("limit", "The maximum number of items: 1 to 1000, by default 100. Not with `follow`.");
pub const PAGE_OR_FOLLOW: &[Parameter] = &[
    LIMIT,
    Parameter::query::<String>("direction", "`forwards` (the default) or `backwards`. Not with `follow`."),
    Parameter::query::<bool>("follow", "Return server-sent events: existing events first, then new ones."),
    Parameter::header::<u64>("last-event-id", "Resume after this message. Takes precedence over `from`."),
];

#[derive(Debug)]
pub struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub fn read(uri: &Uri) -> Result<Self, Problem> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|fault| Problem::malformed(format!("invalid query string: {fault}")))?;
        Ok(Self(pairs))
    }

    /// The value of a parameter that may appear once.
    pub fn one(&self, name: &str) -> Result<Option<&str>, Problem> {
        let mut values = self.0.iter().filter(|(known, _)| known == name).map(|(_, value)| value.as_str());
        let value = values.next();
        match values.next() {
            Some(_) => Err(Problem::malformed(format!("the parameter {name} appears twice"))),
            None => Ok(value),
        }
    }

    /// All values of a parameter that may appear several times.
    pub fn all(&self, name: &str, count_max: usize) -> Result<Vec<String>, Problem> {
        let values: Vec<_> = self.0.iter().filter(|(known, _)| known == name).map(|(_, value)| value.clone()).collect();
        match values.len() > count_max {
            true => Err(Problem::malformed(format!("the parameter {name} may appear at most {count_max} times"))),
            false => Ok(values),
        }
    }

    pub fn parsed<T: FromStr>(&self, name: &str, accepted: &str) -> Result<Option<T>, Problem> {
        let Some(text) = self.one(name)? else { return Ok(None) };
        let wrong = |_| Problem::malformed(format!("{name}={text}: {accepted} is expected"));
        text.parse().map(Some).map_err(wrong)
    }

    /// The parameter `limit`, from 1 to `max`.
    pub fn limit(&self, default: usize, max: usize) -> Result<usize, Problem> {
        let accepted = format!("a number from 1 to {max}");
        match self.parsed("limit", &accepted)?.unwrap_or(default) {
            limit if (1..=max).contains(&limit) => Ok(limit),
            limit => Err(Problem::malformed(format!("limit={limit}: {accepted} is expected"))),
        }
    }

    pub fn flag(&self, name: &str, default: bool) -> Result<bool, Problem> {
        Ok(self.parsed(name, "true or false")?.unwrap_or(default))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(known, _)| known == name)
    }
}
