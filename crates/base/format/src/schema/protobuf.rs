//! Compiles a `.proto` text from the schema registry into a descriptor, which the compatibility check and the decoders
//! use.
//!
//! Its imports come from other registered schemas or from built-in files, never from the disk. The library protox
//! parses the texts, and prost-reflect checks the files and resolves their names.

mod built_in;
mod compare;
mod limits;
mod print;
mod standalone;
mod tokens;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_types::SchemaSource;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};

pub(crate) use self::compare::compare;
pub use self::limits::DEPTH_MAX;
pub(crate) use self::print::print;
pub use self::standalone::StandaloneProtobuf;
pub(crate) use self::standalone::compile_standalone;

/// A registered schema has no file name. Confluent's registry uses this one.
const FILE_NAME: &str = "default";
const IMPORT_DEPTH_MAX: usize = 32;

pub(crate) fn compile(source: &SchemaSource) -> Result<FileDescriptor, String> {
    Compiler::new(source).add(FILE_NAME, &source.schema.text)
}

pub(crate) fn serialize(file: &FileDescriptor) -> String {
    BASE64_STANDARD.encode(file.encode_to_vec())
}

struct Compiler<'s> {
    source: &'s SchemaSource,
    pool: DescriptorPool,
    importers: Vec<String>,
}

impl<'s> Compiler<'s> {
    fn new(source: &'s SchemaSource) -> Self {
        Self { source, pool: DescriptorPool::new(), importers: Vec::new() }
    }

    fn add(&mut self, name: &str, text: &str) -> Result<FileDescriptor, String> {
        let encoded = match BASE64_STANDARD.decode(text.trim()) {
            Ok(descriptor) => read_descriptor(name, &descriptor)?,
            Err(_) => read_text(name, text)?.encode_to_vec(),
        };
        self.add_encoded(name, &encoded)
    }

    /// Files are passed in encoded form, because `FileDescriptorProto` drops custom options.
    fn add_encoded(&mut self, name: &str, encoded: &[u8]) -> Result<FileDescriptor, String> {
        let file = FileDescriptorProto::decode(encoded).map_err(|error| error.to_string())?;
        limits::check_file(&file)?;

        self.importers.push(name.to_owned());
        for import in &file.dependency {
            self.import(import).map_err(|reason| format!("import {import:?}: {reason}"))?;
        }
        self.importers.pop();

        self.pool.decode_file_descriptor_proto(encoded).map_err(|error| error.to_string())?;
        self.pool.get_file_by_name(name).ok_or_else(|| format!("the file {name:?} is missing"))
    }

    fn import(&mut self, name: &str) -> Result<FileDescriptor, String> {
        if let Some(known) = self.pool.get_file_by_name(name) {
            return Ok(known);
        }
        if self.importers.len() > IMPORT_DEPTH_MAX || self.importers.iter().any(|importer| importer == name) {
            return Err(format!("imports form a cycle, or have more than {IMPORT_DEPTH_MAX} levels"));
        }

        // A reference cannot replace the files in google/protobuf, because the library depends on their content.
        if let Some(well_known) = DescriptorPool::global().get_file_by_name(name) {
            return self.add_encoded(name, &well_known.encode_to_vec());
        }
        match self.source.dependencies.iter().find(|(known, _)| known == name) {
            Some((_, schema)) => self.add(name, &schema.text),
            None => self.add(name, &built_in::text(name).ok_or("no reference has this name")?),
        }
    }
}

fn read_text(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let file = protox::file::File::from_source(name, &limits::checked_text(text)?).map_err(|error| {
        // protox shows the position only in `Debug`, as `file:line:column`.
        let line = format!("{error:?}").split(':').nth(1).and_then(|line| line.parse::<usize>().ok());
        line.map_or_else(|| error.to_string(), |line| format!("line {line}: {error}"))
    })?;
    Ok(FileDescriptorProto { source_code_info: None, ..file.into() })
}

fn read_descriptor(name: &str, encoded: &[u8]) -> Result<Vec<u8>, String> {
    let decoded = DynamicMessage::decode(FileDescriptorProto::default().descriptor(), encoded);
    let mut file = decoded.map_err(|_| "the text is neither a .proto file nor a file descriptor in base64")?;

    file.set_field_by_name("name", Value::String(name.to_owned()));
    file.clear_field_by_name("source_code_info");
    limits::check_descriptor(&file)?;
    Ok(file.encode_to_vec())
}
