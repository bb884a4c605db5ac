//! Translates protobuf types into JSON Schema, following the protobuf JSON mapping.

use std::collections::BTreeMap;

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

/// The named schemas of all messages and enums that have been referenced so far.
#[derive(Default)]
pub(super) struct Schemas(BTreeMap<String, Value>);

impl Schemas {
    pub(super) fn into_definitions(self) -> BTreeMap<String, Value> {
        self.0
    }

    /// Returns a reference to the schema of `message`, or the inline schema of a well-known type.
    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Value {
        match message.full_name() {
            "google.protobuf.Duration" => {
                json!({ "type": "string", "pattern": r"^-?[0-9]{1,11}(\.[0-9]{1,9})?s$", "examples": ["1.5s"] })
            }
            "google.protobuf.Timestamp" => json!({ "type": "string", "format": "date-time" }),
            "google.protobuf.FieldMask" => {
                let description = "Comma-separated field names in lowerCamelCase, such as `maxTimeout`.";
                json!({ "type": "string", "pattern": "^[a-zA-Z0-9.,*]*$", "description": description })
            }
            name => self.define(name, |schemas| schemas.object(message)),
        }
    }

    /// Builds the schema of a type on first use, and returns a reference to it.
    fn define(&mut self, full_name: &str, build: impl FnOnce(&mut Self) -> Value) -> Value {
        let name = full_name.trim_start_matches("rollcall.v1.");
        if !self.0.contains_key(name) {
            // Insert a placeholder first, to stop the recursion for a message that contains itself.
            self.0.insert(name.to_owned(), Value::Null);
            let schema = build(self);
            self.0.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    /// Builds the object schema of a message. Additional properties are allowed, because newer
    /// nodes add fields to responses.
    fn object(&mut self, message: &MessageDescriptor) -> Value {
        let properties: Map<_, _> =
            message.fields().map(|field| (field.name().to_owned(), self.field(&field))).collect();
        let mut description = comment(&message.parent_file(), message.path());
        for oneof in message.oneofs().filter(|oneof| oneof.fields().len() > 1) {
            let names: Vec<_> = oneof.fields().map(|field| format!("`{}`", field.name())).collect();
            description.push_str(&format!("\n\nAt most one of these fields is set: {}.", names.join(", ")));
        }
        let mut schema =
            json!({ "type": "object", "description": description.trim(), "properties": properties });
        // Protobuf has no required fields, so detect them by the marker sentence in their `.proto`
        // comments.
        let required = message
            .fields()
            .filter(|field| comment(&field.parent_file(), field.path()).contains("Required."));
        let required: Vec<_> = required.map(|field| field.name().to_owned()).collect();
        if message.name().ends_with("Request") && !required.is_empty() {
            schema["required"] = required.into();
        }
        schema
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let mut schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let value = self.kind(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": value })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.kind(&kind) }),
            kind => self.kind(&kind),
        };
        let description = comment(&field.parent_file(), field.path());
        let description = format!("{description}\n\n{}", schema["description"].as_str().unwrap_or_default());
        if !description.trim().is_empty() {
            schema["description"] = description.trim().into();
        }
        schema
    }

    fn kind(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "format": "byte", "contentEncoding": "base64" }),
            Kind::Double => json!({ "type": "number", "format": "double" }),
            Kind::Float => json!({ "type": "number", "format": "float" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 | Kind::Fixed32 => {
                json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX })
            }
            // Omit `format`, because it makes some client generators expect a JSON number instead
            // of a string.
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": "string", "pattern": "^-?[0-9]{1,19}$" })
            }
            Kind::Uint64 | Kind::Fixed64 => json!({ "type": "string", "pattern": "^[0-9]{1,20}$" }),
            Kind::Message(message) => self.message(message),
            Kind::Enum(values) => self.define(values.full_name(), |_| enumeration(values)),
        }
    }
}

fn enumeration(values: &EnumDescriptor) -> Value {
    let file = values.parent_file();
    let mut description = comment(&file, values.path()) + "\n";
    for value in values.values() {
        let meaning = comment(&file, value.path()).replace('\n', " ");
        description.push_str(&format!("\n- `{}`: {meaning}", value.name()));
    }
    let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
    json!({ "type": "string", "description": description, "enum": names })
}

/// Returns the comment above the definition at `path` in `file`.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = locations.find(|location| location.path == path).map_or("", |found| found.leading_comments());
    let lines: Vec<_> = text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    lines.join("\n")
}
