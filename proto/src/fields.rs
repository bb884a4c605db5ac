//! Reads and writes the protobuf wire format field by field.
//!
//! This is the basis of the hand-written codecs for the few messages on the hot path, where
//! building the generated type would cost more than the rest of their processing.
//!
//! The generated types remain the specification. Tests compare against them, and a hand-written
//! decoder returns [`Unusual`] for input that it does not handle, so that its caller can fall back
//! to the generated type.

use std::time::Duration;

use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};

/// A field's value on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// A varint: an integer, a bool or an enum.
    Number(u64),
    /// A length-delimited value: a string, bytes or a message.
    Bytes(&'a [u8]),
    /// A fixed-width number or a group. No hand-decoded message has such a field, but a later
    /// version may add one.
    Other,
}

impl<'a> Value<'a> {
    /// Returns the value of a varint field.
    ///
    /// # Errors
    ///
    /// Fails if the field has another wire type.
    #[inline]
    pub fn number(self) -> Result<u64, Unusual> {
        match self {
            Self::Number(number) => Ok(number),
            Self::Bytes(_) | Self::Other => Err(Unusual),
        }
    }

    /// Returns the contents of a length-delimited field.
    ///
    /// # Errors
    ///
    /// Fails if the field has another wire type.
    #[inline]
    pub fn bytes(self) -> Result<&'a [u8], Unusual> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Number(_) | Self::Other => Err(Unusual),
        }
    }

    /// Returns the value of a string field.
    ///
    /// # Errors
    ///
    /// Fails if the field has another wire type or is not valid UTF-8.
    #[inline]
    pub fn text(self) -> Result<&'a str, Unusual> {
        text(self.bytes()?)
    }

    /// Merges a `google.protobuf.Duration` field into `into`, as protobuf requires for a message
    /// field that occurs more than once.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a well-formed duration message.
    #[inline]
    pub fn merge_duration(self, into: &mut prost_types::Duration) -> Result<(), Unusual> {
        for field in Fields::of(self.bytes()?) {
            match field? {
                (1, part) => into.seconds = part.number()?.cast_signed(),
                (2, part) => into.nanos = part.number()? as i32,
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the key and the value of a `map<string, string>` entry.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a well-formed map entry.
    pub fn entry(self) -> Result<(&'a str, &'a str), Unusual> {
        let (mut key, mut value) = ("", "");
        for field in Fields::of(self.bytes()?) {
            match field? {
                (1, part) => key = part.text()?,
                (2, part) => value = part.text()?,
                _ => {}
            }
        }
        Ok((key, value))
    }
}

/// The message is malformed, or uses an encoding that only its generated type can decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unusual;

impl From<DecodeError> for Unusual {
    fn from(_: DecodeError) -> Self {
        Self
    }
}

/// An iterator over the field numbers and values of an encoded message, in wire order. It ends
/// after the first error.
#[derive(Debug, Clone)]
pub struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Returns an iterator over the fields of `message`.
    pub fn of(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Decodes the next field, with fast paths for one-byte and two-byte keys.
    #[inline(always)]
    fn field(&mut self) -> Result<(u32, Value<'a>), Unusual> {
        let (field, kind) = match *self.0 {
            [key @ FIRST_KEY..=0x7f, ref rest @ ..] if key & KIND_BITS == VARINT => {
                self.0 = rest;
                (u32::from(key >> 3), WireType::Varint)
            }
            [key @ FIRST_KEY..=0x7f, ref rest @ ..] if key & KIND_BITS == DELIMITED => {
                self.0 = rest;
                (u32::from(key >> 3), WireType::LengthDelimited)
            }
            // Two-byte keys: field numbers 16 and up.
            [low @ 0x80..=0xff, high @ 1..=0x7f, ref rest @ ..]
                if matches!(low & KIND_BITS, VARINT | DELIMITED) =>
            {
                self.0 = rest;
                let kind =
                    if low & KIND_BITS == VARINT { WireType::Varint } else { WireType::LengthDelimited };
                (u32::from(high) << 4 | u32::from(low & 0x7f) >> 3, kind)
            }
            _ => self.long_key()?,
        };
        let value = match kind {
            WireType::Varint => Value::Number(self.varint()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(self.varint()?).map_err(|_| Unusual)?;
                let (value, rest) = self.0.split_at_checked(length).ok_or(Unusual)?;
                self.0 = rest;
                Value::Bytes(value)
            }
            other => {
                self.0 = skipped(other, field, self.0)?;
                Value::Other
            }
        };
        Ok((field, value))
    }

    #[inline]
    fn long_key(&mut self) -> Result<(u32, WireType), Unusual> {
        let mut rest = self.0;
        let key = decode_key(&mut rest)?;
        self.0 = rest;
        Ok(key)
    }

    /// Decodes a varint. Used instead of prost's `decode_varint`, which is not inlined and forces
    /// the slice out of registers.
    #[inline(always)]
    fn varint(&mut self) -> Result<u64, Unusual> {
        if let [byte @ 0..=0x7f, ref rest @ ..] = *self.0 {
            self.0 = rest;
            return Ok(byte.into());
        }
        let mut number = 0;
        for (at, &byte) in self.0.iter().take(VARINT_BYTES).enumerate() {
            number |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 {
                self.0 = &self.0[at + 1..];
                // The tenth byte may contribute only one bit.
                return if at + 1 < VARINT_BYTES || byte < 2 { Ok(number) } else { Err(Unusual) };
            }
        }
        Err(Unusual)
    }
}

/// The bits of a key that hold the wire type.
const KIND_BITS: u8 = 7;
const VARINT: u8 = WireType::Varint as u8;
const DELIMITED: u8 = WireType::LengthDelimited as u8;
/// The smallest valid key, since field number 0 is invalid.
const FIRST_KEY: u8 = 1 << 3;
/// The maximum length of a varint.
const VARINT_BYTES: usize = 10;

/// Skips one value of wire type `kind` and returns the remaining bytes.
#[cold]
fn skipped(kind: WireType, field: u32, mut rest: &[u8]) -> Result<&[u8], Unusual> {
    skip_field(kind, field, &mut rest, DecodeContext::default())?;
    Ok(rest)
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Value<'a>), Unusual>;

    /// Always inlined, because a function call would return each field through memory instead of in
    /// registers.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}

/// Validates the contents of a string field.
///
/// # Errors
///
/// Fails if `value` is not valid UTF-8.
#[inline]
pub fn text(value: &[u8]) -> Result<&str, Unusual> {
    std::str::from_utf8(value).map_err(|_| Unusual)
}

/// The bytes reserved for the length of a message that is written before its length is known. Five
/// bytes encode up to 32 GiB, and gRPC messages are limited to 4 GiB.
pub const LENGTH_WIDTH: usize = 5;

/// Encodes `number` as a varint of exactly `WIDTH` bytes, so that its space can be reserved in
/// advance.
#[inline]
pub fn padded_varint<const WIDTH: usize>(number: u64) -> [u8; WIDTH] {
    let more = |at: usize| if at + 1 < WIDTH { 0x80 } else { 0 };
    std::array::from_fn(|at| (number >> (7 * at) & 0x7f) as u8 | more(at))
}

/// Encodes a varint. Faster than prost's `encode_varint`, which copies each byte as a slice.
#[inline]
fn put_varint(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

#[inline]
fn put_key(field: u32, kind: WireType, into: &mut Vec<u8>) {
    put_varint(u64::from(field) << 3 | kind as u64, into);
}

/// Writes an integer, bool or enum field. The default value, 0, is omitted.
#[inline]
pub fn put_number(field: u32, number: u64, into: &mut Vec<u8>) {
    if number != 0 {
        put_key(field, WireType::Varint, into);
        put_varint(number, into);
    }
}

/// Writes a string or bytes field. An empty value is omitted.
#[inline]
pub fn put_bytes(field: u32, value: &[u8], into: &mut Vec<u8>) {
    if put_length(field, value.len(), into) {
        into.extend_from_slice(value);
    }
}

/// Writes the key and length of a string or bytes field, whose contents the caller appends. If
/// `length` is 0, writes nothing and returns false.
#[inline]
pub fn put_length(field: u32, length: usize, into: &mut Vec<u8>) -> bool {
    if length > 0 {
        put_key(field, WireType::LengthDelimited, into);
        put_varint(length as u64, into);
    }
    length > 0
}

/// Writes one entry of a `map<string, string>` field.
pub fn put_entry(field: u32, (key, value): (&str, &str), into: &mut Vec<u8>) {
    put_message(field, 0, into, |into| {
        put_bytes(1, key.as_bytes(), into);
        put_bytes(2, value.as_bytes(), into);
    });
}

/// Writes a `google.protobuf.Duration` field.
#[inline]
pub fn put_duration(field: u32, duration: Duration, into: &mut Vec<u8>) {
    put_short_message(field, into, |into| {
        put_number(1, duration.as_secs(), into);
        put_number(2, duration.subsec_nanos().into(), into);
    });
}

/// Writes a message field of any length. Its contents are the output of `write`, plus `following`
/// bytes that the caller appends afterwards.
#[inline]
pub fn put_message(field: u32, following: usize, into: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_behind_length::<LENGTH_WIDTH>(field, following, into, write);
}

/// Writes a message field with a one-byte length. `write` must produce fewer than 128 bytes.
#[inline]
pub fn put_short_message(field: u32, into: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_behind_length::<1>(field, 0, into, write);
}

#[inline]
fn put_behind_length<const WIDTH: usize>(
    field: u32,
    following: usize,
    into: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>),
) {
    put_key(field, WireType::LengthDelimited, into);
    let length_at = into.len();
    into.extend_from_slice(&[0; WIDTH]);
    let start = into.len();
    write(into);
    let length = (into.len() - start) as u64 + following as u64;
    debug_assert!(length < 1 << (7 * WIDTH), "{length} bytes");
    into[length_at..start].copy_from_slice(&padded_varint::<WIDTH>(length));
}

#[cfg(test)]
mod tests;
