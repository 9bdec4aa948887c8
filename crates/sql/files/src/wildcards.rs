//! Matches the paths of files against a pattern, as in `read_csv('logs/**/*.csv')`. `*` and `?` match within a name,
//! and `**` matches any number of directories. A path is matched one name at a time, so that a search can skip a
//! directory in which nothing can match.

/// The names in a path, and the depth of a search.
pub(super) const NAMES_MAX: usize = 32;
/// The directory in which a *sink*, a job that exports a table as files, has its position and its uncommitted files.
pub(super) const SINK_DIRECTORY: &str = "_daybook";

pub(super) struct Pattern {
    /// The directory before the first wildcard. It is empty, or ends with `/`.
    pub base: String,
    names: Vec<String>,
}

/// Bit `n` is set if the path so far can be followed by the names of the pattern from index `n` on.
#[derive(Clone, Copy)]
pub(super) struct MatchState(u64);

impl Pattern {
    pub fn new(path: &str) -> Self {
        let fixed = path.split(['*', '?']).next().unwrap_or_default();
        let (base, rest) = path.split_at(fixed.rfind('/').map_or(0, |last| last + 1));
        let names = Vec::from_iter(rest.split('/').map(str::to_owned));
        assert!(names.len() < u64::BITS as usize, "the names of a path are limited");
        Self { base: base.to_owned(), names }
    }

    /// The progress in the directory `base`.
    pub fn start(&self) -> MatchState {
        self.with_empty_matches(1)
    }

    pub fn step(&self, progress: MatchState, name: &str) -> MatchState {
        // Writers give such names to unfinished files and to their own data. As in Spark, a partition such as `_day=7`
        // is an exception.
        let is_hidden = name.starts_with('.') || (name.starts_with('_') && !name.contains('='));

        let mut next = 0;
        for (at, wanted) in self.names.iter().enumerate().filter(|(at, _)| progress.has(*at)) {
            if name == SINK_DIRECTORY || (is_hidden && !wanted.starts_with(['.', '_'])) {
                continue;
            }
            if wanted == "**" {
                next |= 1 << at;
            } else if name_matches(wanted, name) {
                next |= 2 << at;
            }
        }
        self.with_empty_matches(next)
    }

    pub fn is_match(&self, progress: MatchState) -> bool {
        progress.has(self.names.len())
    }

    /// Whether a file in this directory, or below it, can match.
    pub fn continues(&self, progress: MatchState) -> bool {
        (0..self.names.len()).any(|at| progress.has(at))
    }

    pub fn matches(&self, path: &str) -> bool {
        let Some(rest) = path.strip_prefix(&self.base) else { return false };
        self.is_match(rest.split('/').fold(self.start(), |progress, name| self.step(progress, name)))
    }

    fn with_empty_matches(&self, mut bits: u64) -> MatchState {
        for (at, wanted) in self.names.iter().enumerate() {
            if MatchState(bits).has(at) && wanted == "**" {
                bits |= 2 << at;
            }
        }
        MatchState(bits)
    }
}

impl MatchState {
    fn has(self, at: usize) -> bool {
        self.0 & (1 << at) != 0
    }
}

pub(super) fn has_wildcards(path: &str) -> bool {
    path.contains(['*', '?'])
}

/// After a mismatch, only the last `*` takes another character, so the time is not exponential.
fn name_matches(wanted: &str, name: &str) -> bool {
    let mut wanted = wanted.chars();
    let mut name = name.chars();
    let mut last_star = None;
    loop {
        match wanted.next() {
            Some('*') => last_star = Some((wanted.clone(), name.clone())),
            expected => match (expected, name.next()) {
                (None, None) => return true,
                (Some(expected), Some(found)) if expected == '?' || expected == found => {}
                _ => {
                    let Some((after_star, rest)) = &mut last_star else { return false };
                    if rest.next().is_none() {
                        return false;
                    }
                    wanted = after_star.clone();
                    name = rest.clone();
                }
            },
        }
    }
}
