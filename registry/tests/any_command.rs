//! Generates random commands of every kind from the descriptor of `Command` in
//! `storage/v1/log.proto`, so that tests cover new commands automatically.

use std::{collections::HashMap, sync::LazyLock};

use proptest::{prelude::*, sample::select};
use prost::{Message, encoding::encode_varint};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use rollcall_proto::{FILE_DESCRIPTOR_SET, storage as proto};
use rollcall_registry::{codec::command_from_proto, commands::Command, model::feature_level::FeatureLevel};

const PACKAGE: &str = ".rollcall.storage.v1";
/// Excluded from generation, because it is only an alternative encoding of the `batch` command.
const PACKED_BATCH: &str = "packed_batch";

static DESCRIPTORS: LazyLock<Descriptors> = LazyLock::new(Descriptors::read);

/// The storage messages and enums, by fully qualified name.
struct Descriptors {
    messages: HashMap<String, DescriptorProto>,
    /// The number of values in each enum. Values are numbered from 0, which means unspecified.
    enums: HashMap<String, u64>,
}

impl Descriptors {
    fn read() -> Self {
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
        let (mut messages, mut enums) = (HashMap::new(), HashMap::new());
        for file in files.into_iter().filter(|file| format!(".{}", file.package()) == PACKAGE) {
            let name = |name: &str| format!("{PACKAGE}.{name}");
            enums.extend(file.enum_type.iter().map(|it| (name(it.name()), it.value.len() as u64)));
            messages.extend(file.message_type.into_iter().map(|it| (name(it.name()), it)));
        }
        Self { messages, enums }
    }

    fn message(&self, name: &str) -> &DescriptorProto {
        self.messages.get(name).unwrap_or_else(|| panic!("no descriptor for message {name}"))
    }
}

/// Generates an encoded command with a random value in every field.
pub(crate) fn any_message() -> impl Strategy<Value = proto::Command> {
    kinds(&[PACKED_BATCH]).prop_map(|(kind, seed)| written(&kind, seed, 0))
}

/// Generates a command in which some fields may be absent.
pub(crate) fn any_command() -> impl Strategy<Value = Command> {
    any_command_except(&[])
}

/// Generates a command whose kind is not in `others`, which lists `.proto` field names.
pub(crate) fn any_command_except(others: &[&str]) -> impl Strategy<Value = Command> + use<> {
    kinds(&[others, &[PACKED_BATCH]].concat()).prop_map(|(kind, seed)| {
        // Omitting a required field makes decoding fail.
        let sparse = command_from_proto(written(&kind, seed, 10));
        let mut command = sparse.or_else(|_| command_from_proto(written(&kind, seed, 0))).unwrap();
        if let Command::RaiseLevel(raise) = &mut command {
            // A snapshot with an unsupported level could not be restored.
            raise.level.0 %= FeatureLevel::NEWEST.0 + 1;
        }
        command
    })
}

fn kinds(others: &[&str]) -> impl Strategy<Value = (FieldDescriptorProto, u64)> + use<> {
    let all = DESCRIPTORS.message(&format!("{PACKAGE}.Command")).field.clone();
    let kinds: Vec<_> = all.into_iter().filter(|kind| !others.contains(&kind.name())).collect();
    (select(kinds), any::<u64>())
}

fn written(kind: &FieldDescriptorProto, seed: u64, absent_percent: u32) -> proto::Command {
    let mut bytes = Vec::new();
    Writer { rng: StdRng::seed_from_u64(seed), absent_percent }.field(kind, 0, &mut bytes);
    proto::Command::decode(bytes.as_slice()).unwrap()
}

struct Writer {
    rng: StdRng,
    absent_percent: u32,
}

impl Writer {
    /// Encodes a message with all of its fields and one variant of each `oneof`. `item` is the
    /// message's position in a repeated field.
    fn message(&mut self, name: &str, item: u8) -> Vec<u8> {
        let message = DESCRIPTORS.message(name);
        let chosen: Vec<u32> = message.oneof_decl.iter().map(|_| self.rng.random()).collect();
        let mut bytes = Vec::new();
        for field in &message.field {
            let variant = field.oneof_index.filter(|_| !field.proto3_optional());
            let is_chosen = variant.is_none_or(|of| {
                let variants = message.field.iter().filter(|it| it.oneof_index == Some(of));
                let numbers: Vec<i32> = variants.map(FieldDescriptorProto::number).collect();
                numbers[chosen[of as usize] as usize % numbers.len()] == field.number()
            });
            if is_chosen && self.rng.random_range(0..100) >= self.absent_percent {
                self.field(field, item, &mut bytes);
            }
        }
        bytes
    }

    fn field(&mut self, field: &FieldDescriptorProto, item: u8, bytes: &mut Vec<u8>) {
        if field.label() != Label::Repeated {
            return self.value(field, item, bytes);
        }
        (0..self.rng.random_range(0..4)).for_each(|item| self.value(field, item, bytes));
    }

    fn value(&mut self, field: &FieldDescriptorProto, item: u8, bytes: &mut Vec<u8>) {
        let number = u64::from(field.number().unsigned_abs()) << 3;
        let content = match field.r#type() {
            Type::Message => self.message(field.type_name(), item),
            Type::String => self.text(item).into_bytes(),
            Type::Bytes => self.bytes(field.name()),
            Type::Fixed64 => {
                encode_varint(number | 1, bytes);
                return bytes.extend(self.number().to_le_bytes());
            }
            other => {
                let value = match other {
                    Type::Enum => self.rng.random_range(1..DESCRIPTORS.enums[field.type_name()]),
                    Type::Bool => self.rng.random_range(0..2),
                    Type::Uint32 => self.number() & u64::from(u32::MAX),
                    Type::Uint64 => self.number(),
                    _ => panic!("field {} has an unsupported type; add the type to this match", field.name()),
                };
                encode_varint(number, bytes);
                return encode_varint(value, bytes);
            }
        };
        encode_varint(number | 2, bytes);
        encode_varint(content.len() as u64, bytes);
        bytes.extend(content);
    }

    /// Generates a non-zero number, because 0 means absent. Most numbers are small, so that
    /// commands refer to the same nodes.
    fn number(&mut self) -> u64 {
        if self.rng.random_ratio(3, 4) { self.rng.random_range(1..5) } else { self.rng.random() }
    }

    /// Generates a string whose first letter is determined by `item`, so that the strings of a
    /// repeated field are sorted, as the registry writes them.
    fn text(&mut self, item: u8) -> String {
        let rest: String =
            (0..*[0, 0, 12].choose(&mut self.rng).unwrap()).map(|_| self.rng.random::<char>()).collect();
        format!("{}{rest}", char::from(b'a' + item))
    }

    /// Generates an id, hash or key, depending on the field name.
    fn bytes(&mut self, name: &str) -> Vec<u8> {
        match name {
            // An unknown varint field with number 1000.
            "other_fields" => vec![0xc0, 0x3e, 7],
            id if id.ends_with("_id") => self.rng.random::<[u8; 16]>().into(),
            _ => self.rng.random::<[u8; 32]>().into(),
        }
    }
}
