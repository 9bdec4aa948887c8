//! Converts the store of a materialized view.
//!
//! The state of its operators is copied, because its encoding has not changed. The fingerprint in it then tells whether
//! the current plan has the same operators. The result and the retained changes are encoded again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_dataflow::AffectedRows;
use daybook_types::Lsn;
use daybook_types::codec::{Reader, Writer, decode, encode};
use daybook_view::StateWriter;

use super::old_rows::OldRows;
use super::old_store::{META, OldStore, TableWriter};
use super::{Conversion, Outcome, table_copy};
use crate::Result;

const FAILING: &str = "failing";
/// The key of the counts in that table.
const FAILING_COUNTS: &[u8] = &[0];

/// For each LSN at which failures began, their reason, and `None` for each at which they ended.
type OldPeriods = BTreeMap<Lsn, Option<String>>;

pub(super) fn convert(
    Conversion { old, new_dir, scratch, relation, shard, progress }: Conversion<'_>,
) -> Result<Outcome> {
    let mut new = relation.writer(new_dir, shard)?;
    if !old.copy_meta(new.tables())? {
        return Ok(Outcome::Unfit("its checkpoint is missing".to_owned()));
    }

    // Only an operator with a copy of a table has deletions.
    let copying = Vec::from_iter(old.table_names().filter_map(|name| name.strip_suffix("/deletions")));
    let copy = match (&copying[..], &relation.copied_tables()[..]) {
        ([], _) => None,
        ([operator], [table]) if table_copy::is_convertible(table) => Some((format!("{operator}/rows"), *table)),
        _ => {
            return Ok(Outcome::Unfit(
                "it has its own copies of tables, whose keys are encoded differently".to_owned(),
            ));
        }
    };

    old.copy("dataflow", new.tables(), progress)?;
    if !new.fits_operators()? {
        return Ok(Outcome::Unfit("its query now has other operators".to_owned()));
    }
    let is_unchanged =
        |name: &&str| name.starts_with("op") || name.starts_with("consumed ") || [FAILING, "outbox"].contains(name);
    for name in old.table_names().filter(is_unchanged) {
        match copy.as_ref().filter(|(rows, _)| rows == name) {
            Some((_, table)) => table_copy::convert((&old, new.tables()), name, table, scratch, progress)?,
            None => old.copy(name, new.tables(), progress)?,
        }
    }
    if let Some(summary) = old.get(META, b"outbox")? {
        TableWriter::put_one(new.tables(), META, b"outbox", summary)?;
    }
    convert_failures(&old, &new, relation.schema().fields().len())?;

    let rows = OldRows::of_view(relation.schema())?;
    rows.read_result(&old, |batch| {
        progress.advance(batch.weights.len());
        Ok(new.add_rows(batch)?)
    })?;
    rows.copy_changes(&old, &new, progress)?;
    new.finish(new_dir, true)?;
    Ok(Outcome::Converted)
}

/// A view now knows which rows of its result a failing row affects. For the old failures that is unknown, so they affect
/// all rows, as they did in Daybook 0.2.
fn convert_failures(old: &OldStore, new: &StateWriter<'_>, columns: usize) -> Result<()> {
    if let Some(counts) = old.get(FAILING, FAILING_COUNTS)? {
        let (count, permanent) = decode(counts, 1, Reader::get::<(i64, u64)>)?;
        // One failing row can count several times. So this count is one that no correction can use up, and the view
        // resets it when no row fails.
        let affected = BTreeMap::from_iter((count > 0).then(|| (AffectedRows::default(), i64::MAX / 2)));
        let forgotten = BTreeSet::from_iter((0..columns).filter(|_| count > 0));
        let counts = encode(1, |out| out.put(&((count, permanent), (affected, forgotten))));
        TableWriter::put_one(new.tables(), FAILING, FAILING_COUNTS, counts)?;
    }

    let Some(history) = old.get(META, b"failures")? else { return Ok(()) };
    let (own, inherited) = decode(history, 1, Reader::get::<(OldPeriods, OldPeriods)>)?;
    let history: Bytes = encode(1, |out| {
        put_periods(&own, out);
        put_periods(&inherited, out);
        // Only a table has unfit rows, and the last erasure that they reflect.
        out.count(0);
        out.put(&Lsn(0));
    });
    TableWriter::put_one(new.tables(), META, b"failures", history)
}

/// Writes the period that has not ended, its reason, and then the earlier periods.
fn put_periods(old: &OldPeriods, out: &mut Writer) {
    let current = old.last_key_value().and_then(|(since, reason)| Some((*since, reason.as_deref()?)));
    out.put(&BTreeMap::from_iter(current.map(|(since, _)| (AffectedRows::default(), since))));
    out.text(current.map_or("", |(_, reason)| reason));

    let ended = old.iter().zip(old.keys().skip(1));
    let ended =
        ended.filter_map(|((since, reason), end)| Some((AffectedRows::default(), (*since..*end, reason.clone()?))));
    out.put(&Vec::from_iter(ended));
}
