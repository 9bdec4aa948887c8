//! Schemas that clients register, and the values that producers write with them.
//!
//! Zero bytes separate the parts of an input: the type of the schemas, a writer's schema, a reader's schema, and a value.

use daybook_format::json::{Slot, WantedPaths};
use daybook_format::schema::ParsedSchema;
use daybook_format::{Codec, JsonPath, Shape};
use daybook_types::{Schema, SchemaId, SchemaSource, SchemaType};

use crate::DecodeOutcome;

/// Parses and compares the two schemas. The input is accepted if both are valid.
pub fn registry_schema(bytes: &[u8]) -> DecodeOutcome {
    let Some((sources, _)) = split(bytes) else { return DecodeOutcome::Refused };
    let [Ok(writer), Ok(reader)] = sources.each_ref().map(ParsedSchema::new) else { return DecodeOutcome::Refused };

    let canonical = Schema::new(sources[0].schema.schema_type, &writer.canonical).into();
    assert_eq!(ParsedSchema::new(&canonical).err(), None, "the canonical text is invalid: {}", writer.canonical);

    for is_lenient in [false, true] {
        drop(reader.reads(&writer, is_lenient));
    }
    DecodeOutcome::Accepted
}

/// Reads the value, which has no schema id, as JSON and as the columns of a table. Also encodes that JSON again, and
/// replaces each field.
pub fn registry_value(bytes: &[u8]) -> DecodeOutcome {
    let Some((sources, value)) = split(bytes) else { return DecodeOutcome::Refused };
    let [Ok(mut writer), Ok(reader)] = sources.map(|source| Codec::new(SchemaId(1), &source, None)) else {
        return DecodeOutcome::Refused;
    };
    writer.resolve(&reader);

    if let Ok(Some(json)) = writer.payload().to_json(value) {
        drop(reader.encode(json.as_bytes()));
    }

    let paths = match reader.shape() {
        Shape::Record(fields) => fields.iter().map(|(name, _)| JsonPath::field(name)).collect(),
        _ => vec![JsonPath::default()],
    };
    let mut wanted = WantedPaths::default();
    let mut slots = vec![Slot::default(); paths.len()];
    paths.iter().enumerate().for_each(|(slot, path)| wanted.add(path, slot));

    for path in &paths {
        drop(writer.patch(value, path, Some("1")));
    }

    let extracted = writer.payload().extract(value, &wanted, &mut slots);
    if let Ok(Some(text)) = &extracted {
        assert!(slots.iter().all(|slot| text.get(slot.start..slot.end).is_some()), "{slots:?} are not in {text}");
    }
    DecodeOutcome::of(&extracted)
}

fn split(bytes: &[u8]) -> Option<([SchemaSource; 2], &[u8])> {
    let mut parts = bytes.splitn(4, |byte| *byte == 0);
    let mut text = || str::from_utf8(parts.next()?).ok();

    let schema_type = SchemaType::from_name(text()?)?;
    let sources = [text()?, text()?].map(|text| Schema::new(schema_type, text).into());
    Some((sources, parts.next().unwrap_or_default()))
}
