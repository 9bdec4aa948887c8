//! Compares a target with its view. The sink writes nothing meanwhile, so both are at the same LSN.

use daybook_sink::Verification;
use daybook_sink_target::{Contents, Target, TargetError};
use daybook_text::SqlError;
use tokio::sync::oneshot;

use super::Upserts;
use crate::fault::Fault;
use crate::parking::{RowId, shortened};
use crate::target_rows::{Comparison, TargetRows, expected_rows};

const EXAMPLES_MAX: usize = 10;
const UNREADABLE: &str = "the rows of this kind of target cannot be read back";

pub(crate) struct VerifyRequest {
    pub repairs: bool,
    pub answer: oneshot::Sender<Result<Verification, SqlError>>,
}

impl Upserts {
    pub(super) async fn answer(&mut self, VerifyRequest { repairs, answer }: VerifyRequest) -> Result<(), Fault> {
        if answer.is_closed() || self.writer.connection.target.contents().is_none() {
            let _ = answer
                .send(Err(SqlError::unsupported(UNREADABLE).with_hint("ALTER SINK … RELOAD sends all rows again")));
            return Ok(());
        }

        let (mut found, unwritable) = self.compare().await?;
        let differences = found.missing + found.different + found.extra;
        if repairs && differences > 0 {
            self.load().await?;
            found.repaired = differences - unwritable;
        }

        // The caller may have given up.
        let _ = answer.send(Ok(found));
        Ok(())
    }

    /// Parked keys are not differences. Also returns how many of the missing rows the target cannot represent.
    async fn compare(&mut self) -> Result<(Verification, u64), Fault> {
        let (lsn, writer) = (self.writer.position.lsn, &mut self.writer);
        let snapshot = self.view.view.scan(lsn)?;
        writer.commit().await?;
        writer.save().await?;

        let mut stored = TargetRows::scan(contents(&mut *writer.connection.target)?, &self.scratch).await?;
        let (mut found, mut unwritable) = (Verification { lsn, ..Verification::default() }, 0);
        for rows in snapshot {
            let (rows, keys) = (rows?, &writer.connection.keys);
            let (rows, keys) = (rows.clone().with_schema(keys.schema().clone())?, keys.of(&rows)?);
            let batch = writer.batch(rows, lsn);
            let expected = expected_rows(contents(&mut *writer.connection.target)?, &batch).await?;

            found.rows += keys.len() as u64;
            let mut parked = Vec::new();
            for (at, (key, row)) in keys.into_iter().zip(expected).enumerate() {
                let comparison = row.as_ref().map(|row| stored.take(row)).transpose()?;
                let (count, kind) = match comparison {
                    Some(Comparison::Equal | Comparison::Repeated) => continue,
                    _ if writer.parking.contains(&RowId::Upsert(key)) => {
                        parked.push(at);
                        continue;
                    }
                    Some(Comparison::Different) => (&mut found.different, "different"),
                    Some(Comparison::Missing) | None => (&mut found.missing, "missing"),
                };
                *count += 1;
                unwritable += u64::from(row.is_none());
                add_example(
                    &mut found,
                    kind,
                    row.as_ref().map_or(b"a row that the target cannot store", |row| &row.id),
                );
            }
            stored.take_keys(contents(&mut *writer.connection.target)?, &batch, &parked).await?;
            tokio::task::yield_now().await;
        }

        for id in stored.remaining()? {
            found.extra += 1;
            add_example(&mut found, "extra", &id?);
        }
        Ok((found, unwritable))
    }
}

fn contents(target: &mut dyn Target) -> Result<&mut dyn Contents, TargetError> {
    target.contents().ok_or_else(|| TargetError::invalid(UNREADABLE))
}

fn add_example(found: &mut Verification, kind: &str, id: &[u8]) {
    if found.examples.len() < EXAMPLES_MAX {
        found.examples.push(format!("{kind}: {}", shortened(&String::from_utf8_lossy(id))));
    }
}
