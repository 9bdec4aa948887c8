//! Prints a Protobuf file in a canonical form, so that the registry recognizes the same schema in another spelling.
//! Clients send either a text or a compiled descriptor, and both give the same result.
//!
//! Records name their message by its position among its siblings, so messages keep their order. That includes the entry
//! message that each map field declares implicitly.

use std::collections::{HashSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

/// `sorts` orders imports by name and fields by number.
pub(crate) fn print(file: &FileDescriptor, sorts: bool) -> Result<String, String> {
    let is_proto3 = file.syntax() == Syntax::Proto3;
    let mut printer = Printer { out: String::new(), depth: 0, sorts, is_proto3, has_group: false };
    printer.file(file);

    if printer.has_group { Err("groups are not supported; use a nested message".to_owned()) } else { Ok(printer.out) }
}

struct Printer {
    out: String,
    depth: usize,
    sorts: bool,
    is_proto3: bool,
    has_group: bool,
}

impl Printer {
    fn file(&mut self, file: &FileDescriptor) {
        let declared = file.file_descriptor_proto();
        self.line(format!("syntax = \"proto{}\";", if self.is_proto3 { 3 } else { 2 }));
        if !declared.package().is_empty() {
            self.line(format!("package {};", declared.package()));
        }

        let public: HashSet<_> = declared.public_dependency.iter().collect();
        let mut imports: Vec<_> = declared.dependency.iter().zip(0..).collect();
        if self.sorts {
            imports.sort();
        }
        for (name, index) in imports {
            self.line(format!("import {}{};", if public.contains(&index) { "public " } else { "" }, quoted(name)));
        }

        self.options(&file.options());
        file.messages().for_each(|message| self.message(&message));
        file.enums().for_each(|declared| self.enumeration(&declared));
        file.extensions().for_each(|extension| self.extension(&extension));
        file.services().for_each(|service| self.service(&service));
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.open(format!("message {}", message.name()));
        self.options(&message.options());

        let declared = message.descriptor_proto();
        self.ranges(
            "reserved",
            declared.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1))),
        );
        self.ranges(
            "extensions",
            declared.extension_range.iter().map(|range| (range.start(), range.end().saturating_sub(1))),
        );
        message.reserved_names().for_each(|name| self.line(format!("reserved {};", quoted(name))));

        self.members(message);
        message.child_enums().for_each(|declared| self.enumeration(&declared));
        message.child_extensions().for_each(|extension| self.extension(&extension));
        self.close();
    }

    /// The fields and the nested messages.
    fn members(&mut self, message: &MessageDescriptor) {
        let declared = message.descriptor_proto().field.iter();
        let fields = self.ordered(declared.filter_map(|field| message.get_field_by_name(field.name())));
        let mut nested: VecDeque<_> = message.child_messages().collect();
        let mut printed_oneofs = HashSet::new();

        for field in fields {
            // This field takes the position of the next entry message.
            while field.is_map()
                && let Some(inner) = nested.pop_front()
                && !inner.is_map_entry()
            {
                self.message(&inner);
            }

            match declared_oneof(&field) {
                None => self.field(&field),
                Some(oneof) if printed_oneofs.insert(field.field_descriptor_proto().oneof_index) => {
                    self.open(format!("oneof {}", oneof.name()));
                    self.options(&oneof.options());
                    self.ordered(oneof.fields()).iter().for_each(|member| self.field(member));
                    self.close();
                }
                Some(_) => {}
            }
        }
        nested.iter().filter(|inner| !inner.is_map_entry()).for_each(|inner| self.message(inner));
    }

    fn ordered(&self, fields: impl Iterator<Item = FieldDescriptor>) -> Vec<FieldDescriptor> {
        let mut fields: Vec<_> = fields.collect();
        if self.sorts {
            fields.sort_by_key(FieldDescriptor::number);
        }
        fields
    }

    fn field(&mut self, field: &FieldDescriptor) {
        let declared = field.field_descriptor_proto();
        let head = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let types: Vec<_> = entry.fields().map(|part| type_name(&part.kind())).collect();
                format!("map<{}>", types.join(", "))
            }
            kind => format!("{}{}", self.label(declared), type_name(&kind)),
        };

        let mut options = assignments(&field.options());
        if declared.json_name.as_ref().is_some_and(|name| *name != default_json_name(field.name())) {
            options.push(format!("json_name = {}", quoted(declared.json_name())));
        }
        self.declaration(&head, declared, options);
    }

    fn extension(&mut self, extension: &ExtensionDescriptor) {
        let declared = extension.field_descriptor_proto();
        let head = format!("{}{}", self.label(declared), type_name(&extension.kind()));

        self.open(format!("extend .{}", extension.containing_message().full_name()));
        self.declaration(&head, declared, assignments(&extension.options()));
        self.close();
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional() || (!self.is_proto3 && field.oneof_index.is_none()) => "optional ",
            _ => "",
        }
    }

    fn declaration(&mut self, head: &str, field: &FieldDescriptorProto, mut options: Vec<String>) {
        self.has_group |= field.r#type() == Type::Group;
        options.extend(field.default_value.as_ref().map(|value| match field.r#type() {
            Type::String => format!("default = {}", quoted(value)),
            // A descriptor has these in escaped form.
            Type::Bytes => format!("default = \"{value}\""),
            _ => format!("default = {value}"),
        }));
        self.line(format!("{head} {} = {}{};", field.name(), field.number(), bracketed(&options)));
    }

    fn enumeration(&mut self, declared: &EnumDescriptor) {
        self.open(format!("enum {}", declared.name()));
        self.options(&declared.options());
        self.ranges("reserved", declared.reserved_ranges().map(|range| range.into_inner()));
        declared.reserved_names().for_each(|name| self.line(format!("reserved {};", quoted(name))));

        // The first value is the default, so they are never sorted.
        let values = declared.enum_descriptor_proto().value.iter();
        for value in values.filter_map(|value| declared.get_value_by_name(value.name())) {
            self.line(format!("{} = {}{};", value.name(), value.number(), bracketed(&assignments(&value.options()))));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let side = |is_stream, message: MessageDescriptor| {
            format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
        };
        self.open(format!("service {}", service.name()));
        self.options(&service.options());

        for method in service.methods() {
            let input = side(method.is_client_streaming(), method.input());
            let output = side(method.is_server_streaming(), method.output());
            self.open(format!("rpc {}{input} returns {output}", method.name()));
            self.options(&method.options());
            self.close();
        }
        self.close();
    }

    fn ranges(&mut self, keyword: &str, ranges: impl Iterator<Item = (i32, i32)>) {
        for (first, last) in ranges {
            self.line(if first == last {
                format!("{keyword} {first};")
            } else {
                format!("{keyword} {first} to {last};")
            });
        }
    }

    fn options(&mut self, options: &DynamicMessage) {
        assignments(options).iter().for_each(|option| self.line(format!("option {option};")));
    }

    fn open(&mut self, head: String) {
        self.out.extend((self.depth == 0).then_some('\n'));
        self.line(head + " {");
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}".to_owned());
    }

    fn line(&mut self, text: String) {
        self.out.extend(std::iter::repeat_n("  ", self.depth).chain([text.as_str(), "\n"]));
    }
}

/// Ignores the oneof that a compiler adds for an `optional` field.
pub(super) fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(declared) => format!(".{}", declared.full_name()),
        // The library shows the keyword.
        scalar => format!("{scalar:?}"),
    }
}

fn assignments(options: &DynamicMessage) -> Vec<String> {
    let pairs = set_fields(options, |extension| format!("({extension})"));
    pairs.into_iter().map(|(name, value)| format!("{name} = {value}")).collect()
}

/// Names and values, with one pair for each item of a list or a map. The library would print maps in a random order.
fn set_fields(message: &DynamicMessage, extension_name: fn(&str) -> String) -> Vec<(String, String)> {
    let own = message.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions =
        message.extensions().map(|(field, value)| (extension_name(field.full_name()), field.kind(), value));

    let mut pairs = Vec::new();
    for (name, kind, value) in own.chain(extensions) {
        let start = pairs.len();
        match (value, &kind) {
            (Value::List(items), _) => pairs.extend(items.iter().map(|item| (name.clone(), literal(item, &kind)))),
            (Value::Map(entries), Kind::Message(entry)) => {
                for (key, value) in entries {
                    let key = Value::from(key.clone());
                    let value = literal(value, &entry.map_entry_value_field().kind());
                    pairs.push((name.clone(), format!("{{ key: {key}, value: {value} }}")));
                }
                pairs[start..].sort();
            }
            _ => pairs.push((name, literal(value, &kind))),
        }
    }
    pairs
}

fn literal(value: &Value, kind: &Kind) -> String {
    if let Value::Message(message) = value {
        let pairs = set_fields(message, |extension| format!("[{extension}]"));
        let fields: Vec<_> = pairs.into_iter().map(|(name, value)| format!("{name}: {value}")).collect();
        return format!("{{ {} }}", fields.join(", "));
    }

    let symbol = kind.as_enum().and_then(|declared| declared.get_value(value.as_enum_number()?));
    symbol.map_or_else(|| value.to_string(), |symbol| symbol.name().to_owned())
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

fn default_json_name(name: &str) -> String {
    let with_previous = name.chars().zip([' '].into_iter().chain(name.chars()));
    let kept = with_previous.filter(|(character, _)| *character != '_');
    kept.map(|(character, previous)| if previous == '_' { character.to_ascii_uppercase() } else { character }).collect()
}
