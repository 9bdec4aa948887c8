//! Decides whether a reader with one Protobuf file can decode the data of a writer with another. The schema registry
//! asks this before it accepts a new version. The rules are those of the section "Updating A Message Type" of the
//! language guide.
//!
//! Messages correspond by name, and fields by number. A record can hold any message of its file, so none may be missing.

use std::collections::{HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::print::{declared_oneof, type_name};
use crate::schema::incompatibility::{Incompatibility, Search, Verdict};

pub(crate) fn compare(reader: &FileDescriptor, writer: &FileDescriptor) -> Verdict {
    Comparison::default().files(reader, writer)
}

#[derive(Default)]
struct Comparison {
    /// The reader's and the writer's message.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: HashSet<(String, String)>,
    /// Only counts the work. It fails at a limit, because clients choose the schemas.
    search: Search,
}

impl Comparison {
    fn files(&mut self, reader: &FileDescriptor, writer: &FileDescriptor) -> Verdict {
        if reader.package_name() != writer.package_name() {
            let reason = format!("the package '{}' differs from '{}'", reader.package_name(), writer.package_name());
            return Err(Incompatibility::new("PACKAGE_CHANGED", reason));
        }

        let messages = writer.parent_pool().all_messages();
        for written in messages.filter(|message| message.parent_file() == *writer && !message.is_map_entry()) {
            let read = reader.parent_pool().get_message_by_name(written.full_name());
            let Some(read) = read.filter(|read| read.parent_file() == *reader) else {
                return fail("MESSAGE_REMOVED", "the reader lacks the message", local_name(&written));
            };
            self.enqueue(read, written);
        }

        while let Some((read, written)) = self.pending.pop_front() {
            self.messages(&read, &written).map_err(|problem| problem.within(local_name(&read)))?;
        }
        Ok(())
    }

    fn enqueue(&mut self, read: MessageDescriptor, written: MessageDescriptor) {
        if self.seen.insert((read.full_name().to_owned(), written.full_name().to_owned())) {
            self.pending.push_back((read, written));
        }
    }

    fn messages(&mut self, read: &MessageDescriptor, written: &MessageDescriptor) -> Verdict {
        self.search.spend(10 * (read.fields().len() + written.fields().len()))?;
        let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;

        for field in read.fields() {
            let source = written.get_field(field.number());
            if is_required(&field) && !source.as_ref().is_some_and(is_required) {
                return fail("REQUIRED_FIELD_ADDED", "the field is required, but the data may lack it", field.name());
            }
            if let Some(source) = source {
                self.fields(&field, &source)?;
            }
        }

        if let Some(field) =
            written.fields().find(|field| is_required(field) && read.get_field(field.number()).is_none())
        {
            return fail("REQUIRED_FIELD_REMOVED", "the reader lacks the required field", field.name());
        }
        oneofs(read, written)
    }

    fn fields(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) -> Verdict {
        let mismatch = |rule| {
            let reason = format!("{} cannot be read as {}", type_name(&written.kind()), type_name(&read.kind()));
            fail(rule, &reason, read.name())
        };

        match (read.kind(), written.kind()) {
            (Kind::Message(reader), Kind::Message(writer)) if read.is_map() == written.is_map() => {
                if !read.is_map() && local_name(&reader) != local_name(&writer) {
                    return mismatch("FIELD_NAMED_TYPE_CHANGED");
                }
                self.enqueue(reader, writer);
                Ok(())
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => mismatch("FIELD_KIND_CHANGED"),
            (reader, writer) if encoding(&reader) != encoding(&writer) => mismatch("FIELD_SCALAR_KIND_CHANGED"),
            // Repeated numbers are packed into one field, which the reader of a single number cannot decode.
            (reader, _) if encoding(&reader) != Kind::Bytes && read.is_list() != written.is_list() => {
                fail("FIELD_NUMERIC_LABEL_CHANGED", "the number is repeated in only one of the schemas", read.name())
            }
            _ => Ok(()),
        }
    }
}

fn oneofs(read: &MessageDescriptor, written: &MessageDescriptor) -> Verdict {
    for oneof in read.oneofs() {
        let mut sources = oneof.fields().filter_map(|field| written.get_field(field.number()));
        let group = sources.next().as_ref().and_then(declared_oneof);
        if let Some(other) = sources.find(|other| group.is_none() || declared_oneof(other) != group) {
            let reason = format!("the data may set the field together with another one of the oneof {}", oneof.name());
            return fail("MULTIPLE_FIELDS_MOVED_TO_ONEOF", &reason, other.name());
        }
    }

    // A whole oneof may be removed. If a part remains, its reader would take a missing member for "not set".
    let names: HashSet<_> = read.descriptor_proto().oneof_decl.iter().map(|oneof| oneof.name()).collect();
    for oneof in written.oneofs() {
        let members = oneof.fields().filter(|field| declared_oneof(field).is_some());
        let (kept, missing): (Vec<_>, Vec<_>) = members.partition(|field| read.get_field(field.number()).is_some());
        if let Some(field) = missing.first().filter(|_| !kept.is_empty() || names.contains(oneof.name())) {
            return fail("ONEOF_FIELD_REMOVED", "the reader lacks this member of a oneof", field.name());
        }
    }
    Ok(())
}

/// One representative for each group of types with the same encoding.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name().strip_prefix(message.package_name()).unwrap_or_default().trim_start_matches('.')
}

fn fail(rule: &'static str, reason: &str, field: &str) -> Verdict {
    Err(Incompatibility::new(rule, reason).within(field))
}
