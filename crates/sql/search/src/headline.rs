//! `ts_headline`: an excerpt of a document in which the words of a query are marked.
//!
//! A *cover* is a shortest run of tokens that matches the query. The excerpt is the best cover with its surroundings, or with
//! `MaxFragments` several of them. It does not begin or end with a short word or a number.

mod covers;
mod options;

use std::ops::RangeInclusive;

use self::options::Options;
use crate::configuration::Word;
use crate::tokens::Kind;
use crate::{Configuration, Query, Result, check_interruption};

/// Tokens by their indexes.
type Run = RangeInclusive<usize>;

struct Document<'t> {
    words: Vec<Word<'t>>,
    /// For each token, whether the query has its lexeme.
    is_hit: Vec<bool>,
    options: Options,
}

pub fn headline(configuration: Configuration, text: &str, query: &Query, options: &str) -> Result<String> {
    let words = Vec::from_iter(configuration.words(text));
    let terms = query.terms();
    let is_hit = |word: &Word<'_>| {
        check_interruption()?;
        Ok(word.lexeme.as_ref().is_some_and(|lexeme| terms.iter().any(|term| term.accepts(lexeme))))
    };
    let document =
        Document { is_hit: words.iter().map(is_hit).collect::<Result<_>>()?, words, options: Options::parse(options)? };

    let mut is_shown = vec![false; document.words.len()];
    if document.options.shows_all && document.options.fragments_max == 0 {
        is_shown.fill(true);
    } else {
        let covers = covers::find(&document.words, query)?;
        match document.options.fragments_max {
            0 => document.best_excerpt(&covers).into_iter().for_each(|run| is_shown[run].fill(true)),
            _ => document.show_fragments(&covers, &mut is_shown)?,
        }
        if covers.is_empty() {
            is_shown[..document.end_after(0, document.options.words_min)].fill(true);
        }
    }
    Ok(document.text(&is_shown))
}

impl Document<'_> {
    /// The parts of a compound token count instead of it.
    fn is_word(&self, at: usize) -> bool {
        let kind = self.words[at].token.kind;
        !matches!(kind, Kind::Blank | Kind::Tag) && !kind.is_compound()
    }

    fn is_good_end(&self, at: usize) -> bool {
        let token = self.words[at].token;
        let is_long_word =
            !matches!(token.kind, Kind::Number | Kind::Ignored) && token.text.len() > self.options.short_bytes_max;
        self.is_hit[at] || self.is_word(at) && is_long_word
    }

    fn words_in(&self, run: Run) -> usize {
        run.filter(|at| self.is_word(*at)).count()
    }

    fn hits_in(&self, run: Run) -> usize {
        run.filter(|at| self.is_hit[*at]).count()
    }

    /// The token after `count` words from `start` on, or the end of the document.
    fn end_after(&self, start: usize, count: usize) -> usize {
        let last = count.checked_sub(1).map(|last| (start..self.words.len()).filter(|at| self.is_word(*at)).nth(last));
        last.map_or(start, |last| last.map_or(self.words.len(), |last| last + 1))
    }

    /// It prefers one that has its whole cover, then one with more hits, and then one with a good end.
    fn best_excerpt(&self, covers: &[Run]) -> Option<Run> {
        let excerpts = covers.iter().map(|cover| (cover, self.excerpt(cover)));
        let best = excerpts.min_by_key(|(cover, run)| {
            std::cmp::Reverse((run.end() >= cover.end(), self.hits_in(run.clone()), self.is_good_end(*run.end())))
        });
        best.map(|(_, run)| run)
    }

    fn excerpt(&self, cover: &Run) -> Run {
        let Options { words_min, words_max, .. } = self.options;
        let mut first = *cover.start();
        let mut last = (self.end_after(first, words_max) - 1).min(*cover.end());
        let mut count = self.words_in(first..=last);
        if count >= words_max {
            let mut at = (last + 1).min(*cover.end());
            while count > words_min && !self.is_good_end(at) {
                count -= usize::from(self.is_word(at));
                at -= 1;
                last = at;
            }
            return first..=last;
        }

        let is_done = |count: usize, at: usize| count >= words_max || count >= words_min && self.is_good_end(at);
        while !is_done(count, last) && last + 1 < self.words.len() {
            last += 1;
            count += usize::from(self.is_word(last));
        }
        let mut is_short = count < words_min;
        while is_short && first > 0 {
            first -= 1;
            count += usize::from(self.is_word(first));
            is_short = !is_done(count, first);
        }
        first..=last
    }

    /// Takes the pieces of covers with the most hits and the fewest words, and extends each to both sides.
    fn show_fragments(&self, covers: &[Run], is_shown: &mut [bool]) -> Result<()> {
        let mut pieces = Vec::from_iter(covers.iter().flat_map(|cover| self.pieces(cover)));
        pieces
            .sort_by_cached_key(|piece| (std::cmp::Reverse(self.hits_in(piece.clone())), self.words_in(piece.clone())));

        let mut shown = 0;
        for piece in pieces {
            check_interruption()?;
            if shown < self.options.fragments_max && !is_shown[piece.clone()].contains(&true) {
                let fragment = self.extended(piece, is_shown);
                is_shown[fragment].fill(true);
                shown += 1;
            }
        }
        Ok(())
    }

    /// Divides a cover into runs that begin and end with a hit, and are not too long.
    fn pieces(&self, cover: &Run) -> impl Iterator<Item = Run> {
        let mut rest = cover.clone();
        std::iter::from_fn(move || {
            let first = rest.clone().find(|at| self.is_hit[*at])?;
            let limit = self.end_after(first, self.options.words_max).min(*rest.end());
            let last = (first..=limit).rfind(|at| self.is_hit[*at])?;
            rest = last + 1..=*rest.end();
            Some(first..=last)
        })
    }

    fn extended(&self, piece: Run, is_shown: &[bool]) -> Run {
        let (start, end) = piece.clone().into_inner();
        let spare = |run: Run| self.options.words_max.saturating_sub(self.words_in(run));
        let reach = |tokens: &mut dyn Iterator<Item = usize>, mut words: usize| {
            let taken = tokens.take_while(|at| {
                let has_room = words > 0 && !is_shown[*at];
                words = words.saturating_sub(usize::from(self.is_word(*at)));
                has_room
            });
            taken.filter(|at| self.is_good_end(*at)).last()
        };

        let first = reach(&mut (0..start).rev(), spare(piece) / 2).unwrap_or(start);
        first..=reach(&mut (end + 1..self.words.len()), spare(first..=end)).unwrap_or(end)
    }

    fn text(&self, is_shown: &[bool]) -> String {
        let Options { start_mark, stop_mark, delimiter, shows_all, .. } = &self.options;
        let mut text = String::new();
        let mut fragments = 0;
        for (at, Word { token, .. }) in self.words.iter().enumerate().filter(|(at, _)| is_shown[*at]) {
            if at == 0 || !is_shown[at - 1] {
                text += if fragments > 0 { delimiter } else { "" };
                fragments += 1;
            }
            match token.kind {
                Kind::Tag if !shows_all => text.push(' '),
                kind if kind.is_compound() => {}
                _ if self.is_hit[at] => text.extend([start_mark, token.text, stop_mark]),
                _ => text += token.text,
            }
        }
        text
    }
}
