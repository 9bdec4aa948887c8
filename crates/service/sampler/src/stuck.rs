//! Lists what will not continue until an operator acts, each with a shell command that resolves or explains it.
//! `daybook status` and the console show this list.
//!
//! Examples are a consumer group that fails at the same record again and again, a sink with parked rows, and a
//! transaction that has been open for too long. Clients choose the names in these commands, so the names are quoted.
//!
//! A *reader* is anything that follows the log, such as a consumer group, a view or a sink. Its `Observation` has its
//! `activity`, and a `fault` for a failure that the activity does not show. *Parked* rows or events could not be
//! processed, and were set aside. `retained_bytes` is the WAL that PostgreSQL keeps for the replication slot of a
//! source.

use daybook_catalog::Catalog;
use daybook_distance::{ReaderKind, Stuck, StuckKind, Subject};
use daybook_handle::ShardHandle;
use daybook_types::{Offset, PartitionId};

use crate::model::{Activity, Timing, seconds};
use crate::observe::{Fault, Observation};

/// A group that is blocked in more partitions has another problem than single records.
const PARTITIONS_MAX: usize = 10;

/// A position that does not advance.
pub(crate) struct Blocked {
    pub at: Option<(PartitionId, Offset)>,
    pub seconds: f64,
}

pub(crate) fn of_reader(reader: &Observation, blocked: &[Blocked], catalog: &Catalog, list: &mut Vec<Stuck>) {
    if reader.parked > 0 {
        list.push(parked(reader));
    }

    match (reader.kind, blocked.first()) {
        (ReaderKind::Group | ReaderKind::ShareGroup | ReaderKind::Subscription, _) => {
            list.extend(blocked.iter().take(PARTITIONS_MAX).filter_map(|at| poison_record(reader, at, catalog)));
        }
        (_, Some(blocked)) => list.push(Stuck { seconds: Some(blocked.seconds), ..failed(reader) }),
        (ReaderKind::Source | ReaderKind::Sink, None) if reader.fault.is_some() => list.push(failed(reader)),
        (_, None) if reader.fault == Some(Fault::RefreshError) => list.push(failed(reader)),
        (ReaderKind::Source, None) if reader.activity == Activity::Paused && reader.retained_bytes.is_some() => {
            list.push(failed(reader));
        }
        _ => list.extend(slow(reader)),
    }
}

pub(crate) fn open_transactions(shard: &ShardHandle, timing: Timing) -> Vec<Stuck> {
    let old = shard.inspect_transactions(|all| {
        let open = all.all().filter_map(|(id, state)| Some((id, timing.now - seconds(state.open()?.started.0))));
        Vec::from_iter(open.filter(|(_, age)| *age > timing.stall).map(|(id, age)| (id.to_string(), age)))
    });

    let describe = |(id, age): (String, f64)| Stuck {
        kind: StuckKind::OpenTransaction,
        reader_kind: None,
        subject: Subject::Transaction(id.clone()),
        topic: None,
        partition: None,
        offset: None,
        seconds: Some(age),
        problem: "the transaction is still open, so consumers of committed records wait at its first record".to_owned(),
        command: command("transaction abort", &[&id]),
        name: id,
    };
    old.into_iter().map(describe).collect()
}

fn poison_record(reader: &Observation, blocked: &Blocked, catalog: &Catalog) -> Option<Stuck> {
    let (id, offset) = blocked.at?;
    let topic = catalog.topic_by_id(id.topic)?.name.to_string();

    let (problem, command) = match reader.kind {
        ReaderKind::Group => {
            let reset = format!("group reset --topic={topic}:{} --to={}", id.index, offset.0.saturating_add(1));
            let problem =
                "the group does not commit this record; correct its consumers, or stop them and skip the record";
            (problem, command(&reset, &[&reader.name]))
        }
        ReaderKind::ShareGroup => {
            let create = format!("daybook topic create --config errors.deadletterqueue.group.enable=true dead.{topic}");
            let alter = format!("group alter --config errors.deadletterqueue.topic.name=dead.{topic}");
            let set = command(&alter, &[&reader.name]);
            let problem =
                "this record is not acknowledged; restart the members, or give the group a valid dead-letter topic";
            (problem, format!("{create}; {set}"))
        }
        _ => (
            "no consumer acknowledges this event; restart the consumers, or set a message timeout with a KurrentDB \
             client so that it is parked; the command only lists the subscriptions",
            command("subscription list", &[]),
        ),
    };
    Some(Stuck {
        topic: Some(topic),
        partition: Some(id.index.0),
        offset: Some(offset.0),
        seconds: Some(blocked.seconds),
        ..item(reader, StuckKind::PoisonRecord, problem.to_owned(), command)
    })
}

fn parked(reader: &Observation) -> Stuck {
    let (remedy, command) = match &reader.subject {
        Subject::Subscription { group, .. } => {
            let stream = reader.name.strip_suffix(&format!("::{group}")).unwrap_or(&reader.name);
            ("correct the cause, and then send them again", command("subscription replay", &[stream, group]))
        }
        // A sink also parks reports of lost data. These have no row that a retry could send.
        _ => (
            "the command shows the causes; send a refused row again with `daybook sink retry`; for a report of lost \
             data, correct the target, and then use `daybook sink skip`",
            command("sink parked", &[&reader.name]),
        ),
    };
    let problem = format!("parked messages: {}; {remedy}", reader.parked);
    item(reader, StuckKind::ParkedMessages, problem, command)
}

/// The item for a table or a view that is far behind. Of a chain of views that are all behind, only the first is
/// listed.
fn slow(reader: &Observation) -> Option<Stuck> {
    let delay = reader.delay.filter(|delay| delay.is_own && delay.is_long())?;
    let problem = format!(
        "the {} is {:.0} s behind although its inputs are not, so queries that need it can time out; the command shows \
         where its time goes",
        reader.kind.name(),
        delay.seconds
    );
    let query = format!(
        "SELECT cpu_share, description FROM daybook.view_operators WHERE view = '{}' ORDER BY 1 DESC NULLS LAST",
        reader.name.replace('\'', "''")
    );
    let stuck = item(reader, StuckKind::SlowReader, problem, command("sql -c", &[&query]));
    Some(Stuck { seconds: Some(delay.seconds), ..stuck })
}

/// The error of a reader can quote records, so it is left to the system tables that check the right to read them.
fn failed(reader: &Observation) -> Stuck {
    let name = &reader.name;
    let kind = reader.kind.name();
    let sql = |text: String| command("sql -c", &[&text]);
    let show = |columns: &str| {
        sql(format!("SELECT {columns} FROM daybook.{kind}s WHERE name = '{}'", name.replace('\'', "''")))
    };

    let (problem, command) = match (reader.kind, reader.activity) {
        (ReaderKind::Follower | ReaderKind::Standby, _) => (
            "the member does not follow the log; start it, or remove it if it is permanently lost",
            command("cluster remove", &[name]),
        ),
        (ReaderKind::Source, _) if reader.fault == Some(Fault::StoppedTables) => (
            "tables of the source have stopped; correct the causes that the command shows, and they continue",
            command("source tables", &[name]),
        ),
        (ReaderKind::Source, Activity::Paused) => ("the source is paused", command("source resume", &[name])),
        (ReaderKind::Source, Activity::Failed) => (
            "the source has stopped; correct the cause that `daybook source list` shows, and then resume it",
            command("source resume", &[name]),
        ),
        (ReaderKind::Source, _) => (
            "the source has failed and is retrying; correct the cause that the command shows, and it continues",
            show("reason, remedy"),
        ),
        (ReaderKind::Sink, _) if reader.fault == Some(Fault::OmittedTables) => {
            ("the sink does not send some tables of its source; the command shows what to do", show("last_error"))
        }
        (ReaderKind::Sink, _) => (
            "the sink has failed and is retrying; correct the cause that the command shows, and it continues",
            show("last_error"),
        ),
        _ if reader.fault == Some(Fault::RefreshError) => (
            "the last refresh of the view has failed, so it has old rows; the command tries again, and shows the error",
            sql(format!("REFRESH MATERIALIZED VIEW \"{}\"", name.replace('"', "\"\""))),
        ),
        (ReaderKind::Table, _) => ("the table does not advance; the command shows what to correct", show("reason")),
        // The view of a sink has no definition of its own to alter.
        _ if reader.fault == Some(Fault::FailingRows) && matches!(reader.subject, Subject::View { .. }) => (
            "the view has failing rows, which daybook.errors lists; correct them, or omit them from the result",
            sql(format!("ALTER MATERIALIZED VIEW \"{}\" SET (on_error = 'skip')", name.replace('"', "\"\""))),
        ),
        _ => ("the view, or one that it reads, has failed; the command shows what to correct", show("reason")),
    };

    if let Some(bytes) = reader.retained_bytes {
        let problem = format!("{problem}; its slot keeps at least {bytes} bytes of WAL in the database");
        return item(reader, StuckKind::IdleSlot, problem, command);
    }
    item(reader, StuckKind::FailedReader, problem.to_owned(), command)
}

fn item(reader: &Observation, kind: StuckKind, problem: String, command: String) -> Stuck {
    let reader_kind = Some(reader.kind);
    let name = reader.name.clone();
    let subject = reader.subject.clone();
    Stuck {
        kind,
        reader_kind,
        name,
        subject,
        topic: None,
        partition: None,
        offset: None,
        seconds: None,
        problem,
        command,
    }
}

fn command(words: &str, arguments: &[&str]) -> String {
    let end_of_flags = if arguments.iter().any(|argument| argument.starts_with('-')) { " --" } else { "" };
    arguments.iter().fold(format!("daybook {words}{end_of_flags}"), |line, argument| line + " " + &quoted(argument))
}

fn quoted(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:=/".contains(letter)) {
        text.to_owned()
    } else if text.contains(['$', '`', '\\', '!']) {
        format!("'{}'", text.replace('\'', r"'\''"))
    } else {
        format!("\"{}\"", text.replace('"', "\\\""))
    }
}

#[cfg(test)]
mod tests;
