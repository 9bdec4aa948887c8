//! `daybook log export` prints all records that can still be read from the data directory of a stopped node, as lines
//! of JSON. It saves the data of a directory that is too damaged for a repair.
//!
//! Each line has a status. A record is *undecided* if the end of its transaction was not found. It is *proposed* if it
//! was read from the write-ahead log, so the server may have refused it, or it may be printed twice.

use std::io::{self, BufWriter, Write};

use anyhow::ensure;
use daybook_client::output::counted;
use daybook_node::export::{Exported, Status, export};
use serde::Serialize;

use super::ReadArguments;
use crate::commands::consume::format::RecordLine;

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    record: RecordLine<'a>,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    lsn: Option<u64>,
}

pub(super) fn run(arguments: &ReadArguments) -> anyhow::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    let mut damaged = 0;
    export(&arguments.data.data, &arguments.tier.resolve()?, &mut |found| match found {
        Exported::Damage(damage) => {
            damaged += 1;
            Ok(writeln!(io::stderr(), "{damage}")?)
        }
        Exported::Record { topic, partition, record, status } => {
            let (status, lsn) = match status {
                Status::Committed => ("committed", None),
                Status::Aborted => ("aborted", None),
                Status::Undecided => ("undecided", None),
                Status::Proposed(lsn) => ("proposed", Some(lsn.0)),
            };
            let line = Line { record: RecordLine::new(topic, partition, &record), status, lsn };
            serde_json::to_writer(&mut out, &line).map_err(io::Error::from)?;
            Ok(writeln!(out)?)
        }
    })?;
    out.flush()?;
    ensure!(damaged == 0, "the export omits {}; all other records were printed", counted(damaged, "damaged part"));
    Ok(())
}
