//! Recognizes hosts, URLs, email addresses and the paths of files.

use super::{Found, Kind, Text};

/// Limits the search for the end of a host, which is repeated at each of its labels if it fails.
const HOST_BYTES_MAX: usize = 2048;

impl Text<'_> {
    /// An email address, a host or a URL.
    pub(super) fn address(self, at: usize) -> Option<Found> {
        let (labels_end, host_end) = self.labels(at);
        if let Some(email) = (self.byte(labels_end) == b'@').then(|| self.email(labels_end)).flatten() {
            return Some(email);
        }

        let end = self.with_port(host_end?);
        let is_in_url = |char: char| char.is_ascii_graphic() && !"\"<>\\^`{|}".contains(char);
        let has_path = self.byte(end) == b'/' && self.is(end + 1, is_in_url);
        Some(if has_path { (Kind::Url, self.skip(end, is_in_url)) } else { (Kind::Address, end) })
    }

    /// The rest of an email address, from its `@`.
    pub(super) fn email(self, sign: usize) -> Option<Found> {
        let (_, host_end) = self.is(sign + 1, |char| char.is_ascii_alphanumeric()).then(|| self.labels(sign + 1))?;
        Some((Kind::Address, self.with_port(host_end?)))
    }

    /// Reads labels that `.`, `-` or `_` separate. Returns their end, and that of the last one that can end a host: at least
    /// two letters after a period.
    fn labels(self, at: usize) -> (usize, Option<usize>) {
        let label_end = |start: usize| self.skip(start, |char| char.is_ascii_alphanumeric());
        let mut end = label_end(at);
        let mut host_end = None;
        while matches!(self.byte(end), b'.' | b'-' | b'_')
            && self.byte(end + 1).is_ascii_alphanumeric()
            && end - at < HOST_BYTES_MAX
        {
            let label = end + 1..label_end(end + 1);
            if self.byte(end) == b'.' && label.len() >= 2 && !self.has_digit(label.clone()) {
                host_end = Some(label.end);
            }
            end = label.end;
        }
        (end, host_end)
    }

    fn with_port(self, host_end: usize) -> usize {
        self.digits(host_end + 1).filter(|_| self.byte(host_end) == b':').unwrap_or(host_end)
    }

    /// The path that begins at `at`, and has its first `/`, `.` or `~` at `sign`.
    pub(super) fn path(self, at: usize, sign: usize) -> Option<Found> {
        let is_name = |at: usize| self.byte(at).is_ascii_alphanumeric() || self.byte(at) == b'_';
        let mut end = None;
        let mut next = sign;
        let mut is_after_name = sign > at;
        loop {
            let is_after_slash = next > at && self.byte(next - 1) == b'/';
            let may_begin = is_after_slash || next == at;
            let length = match [self.byte(next), self.byte(next + 1)] {
                [b'/', _] if !is_after_slash => 1,
                [b'.', _] if (is_after_name || is_after_slash) && is_name(next + 1) => 1,
                [b'.' | b'~', b'/'] if may_begin => 1,
                [b'~', _] if may_begin && is_name(next + 1) => 1,
                [b'.', b'.'] if may_begin && !self.is(next + 2, |char| char != '/' && !char.is_whitespace()) => {
                    end = Some(next + 2);
                    2
                }
                _ => return end.map(|end| (Kind::Address, end)),
            };

            next += length;
            is_after_name = is_name(next);
            if is_after_name {
                next = self.skip(next, |char| char.is_ascii_alphanumeric() || char == '_' || char == '-');
                end = Some(next);
            }
        }
    }
}
