//! Lists the gRPC methods and generates fully populated messages, using the descriptors of the
//! `.proto` files.

use std::collections::HashMap;

use anyhow::{Context, bail};
use prost::{Message, encode_length_delimiter};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::Type,
};

/// A gRPC method.
#[derive(Debug, Clone)]
pub(crate) struct Method {
    /// The request path, such as `/rollcall.v1.InvokeService/Invoke`.
    pub(crate) path: String,
    /// The full name of the request type, such as `.rollcall.v1.InvokeRequest`.
    pub(crate) takes: String,
    /// The full name of the response type.
    pub(crate) gives: String,
    /// Whether the method is client-streaming.
    pub(crate) takes_many: bool,
}

/// The descriptors of all services and messages.
pub(crate) struct Contracts {
    pub(crate) methods: Vec<Method>,
    messages: HashMap<String, DescriptorProto>,
}

impl Contracts {
    /// Parses the descriptors that are compiled into the node.
    pub(crate) fn read() -> anyhow::Result<Self> {
        let files = FileDescriptorSet::decode(rollcall_proto::FILE_DESCRIPTOR_SET)?.file;
        let mut contracts = Self { methods: Vec::new(), messages: HashMap::new() };
        for file in files {
            let package = format!(".{}", file.package());
            contracts.methods.extend(methods(&file));
            file.message_type.into_iter().for_each(|message| contracts.add(&package, message));
        }
        Ok(contracts)
    }

    fn add(&mut self, scope: &str, message: DescriptorProto) {
        let name = format!("{scope}.{}", message.name());
        message.nested_type.iter().for_each(|nested| self.add(&name, nested.clone()));
        self.messages.insert(name, message);
    }

    /// Looks up a message by its full name.
    pub(crate) fn message(&self, name: &str) -> anyhow::Result<&DescriptorProto> {
        self.messages.get(name).with_context(|| format!("unknown message type {name}"))
    }

    /// Returns encoded messages of type `name` with every field set, one for each variant of the
    /// type's largest `oneof`.
    pub(crate) fn filled(&self, name: &str) -> anyhow::Result<Vec<Vec<u8>>> {
        let one = |turn| {
            let mut bytes = Vec::new();
            self.fill(name, turn, &[], &mut bytes).map(|()| bytes)
        };
        (0..self.variants(name, &[])?).map(one).collect()
    }

    /// Returns the number of variants of the largest `oneof` in `name`, including nested messages.
    /// Skips the enclosing types in `within`, so that recursive types terminate.
    fn variants(&self, name: &str, within: &[&str]) -> anyhow::Result<usize> {
        let within = &[within, &[name]].concat();
        let message = self.message(name)?;
        let mut max_variants = 1;
        for field in &message.field {
            max_variants = max_variants.max(choice(message, field).map_or(1, |(_, variants)| variants));
            if field.r#type() == Type::Message && !within.contains(&field.type_name()) {
                max_variants = max_variants.max(self.variants(field.type_name(), within)?);
            }
        }
        Ok(max_variants)
    }

    fn fill(&self, name: &str, turn: usize, within: &[&str], bytes: &mut Vec<u8>) -> anyhow::Result<()> {
        let within = &[within, &[name]].concat();
        let message = self.message(name)?;
        for field in &message.field {
            let is_chosen =
                choice(message, field).is_none_or(|(position, variants)| position == turn % variants);
            if is_chosen && !within.contains(&field.type_name()) {
                self.value(field, turn, within, bytes)?;
            }
        }
        Ok(())
    }

    /// Encodes `field` with a small value, which passes most validation.
    fn value(
        &self,
        field: &FieldDescriptorProto,
        turn: usize,
        within: &[&str],
        bytes: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let value = match field.r#type() {
            Type::String => b"a".to_vec(),
            // The field contains an encoded message, and an empty one is valid.
            Type::Bytes if field.name().ends_with("fields") => Vec::new(),
            // Use the length of a hash or key for those fields, and the length of an ID otherwise.
            Type::Bytes if ["sha256", "key"].iter().any(|end| field.name().ends_with(end)) => vec![1; 32],
            Type::Bytes => vec![1; 16],
            Type::Message => {
                let mut inner = Vec::new();
                self.fill(field.type_name(), turn, within, &mut inner)?;
                inner
            }
            Type::Double | Type::Fixed64 | Type::Sfixed64 => {
                return key(field, 1, bytes, &1_u64.to_le_bytes());
            }
            Type::Float | Type::Fixed32 | Type::Sfixed32 => {
                return key(field, 5, bytes, &1_u32.to_le_bytes());
            }
            Type::Group => bail!("protobuf groups are not supported"),
            _ => return key(field, 0, bytes, &[1]),
        };
        key(field, 2, bytes, &[])?;
        encode_length_delimiter(value.len(), bytes)?;
        bytes.extend(value);
        Ok(())
    }
}

fn key(field: &FieldDescriptorProto, wire: usize, bytes: &mut Vec<u8>, value: &[u8]) -> anyhow::Result<()> {
    // A field key is a varint, like a length delimiter.
    encode_length_delimiter(usize::try_from(field.number())? << 3 | wire, bytes)?;
    bytes.extend(value);
    Ok(())
}

/// If `field` belongs to a `oneof`, returns its position and the number of variants.
fn choice(message: &DescriptorProto, field: &FieldDescriptorProto) -> Option<(usize, usize)> {
    let of = field.oneof_index.filter(|_| !field.proto3_optional())?;
    let numbers: Vec<_> =
        message.field.iter().filter(|other| other.oneof_index == Some(of)).map(|it| it.number()).collect();
    Some((numbers.iter().position(|number| *number == field.number())?, numbers.len()))
}

fn methods(file: &FileDescriptorProto) -> Vec<Method> {
    let methods = file.service.iter().flat_map(|service| {
        service.method.iter().map(|method| Method {
            path: format!("/{}.{}/{}", file.package(), service.name(), method.name()),
            takes: method.input_type().to_owned(),
            gives: method.output_type().to_owned(),
            takes_many: method.client_streaming(),
        })
    });
    methods.collect()
}
