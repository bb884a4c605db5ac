//! The fields of encoded messages, read and written one by one: for the few messages of which there are so many that a generated
//! type for each would cost more than all the rest of their way.
//!
//! The generated types remain the specification. Tests compare with them, and they read what a reader by hand does not expect
//! ([`Unusual`]).

use std::time::Duration;

use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};

/// A field's value, as it stands in its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// Of a number, a flag or an enum.
    Number(u64),
    /// Of a text, bytes or a message.
    Bytes(&'a [u8]),
    /// Of a number with a fixed width, or of a group. No message that is read by hand has such a field, but a later version may.
    Other,
}

impl<'a> Value<'a> {
    /// The number, flag or enum.
    ///
    /// # Errors
    /// It is something else.
    #[inline]
    pub fn number(self) -> Result<u64, Unusual> {
        match self {
            Self::Number(number) => Ok(number),
            Self::Bytes(_) | Self::Other => Err(Unusual),
        }
    }

    /// The bytes of a text, bytes or a message.
    ///
    /// # Errors
    /// It is something else.
    #[inline]
    pub fn bytes(self) -> Result<&'a [u8], Unusual> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Number(_) | Self::Other => Err(Unusual),
        }
    }

    /// The text.
    ///
    /// # Errors
    /// It is something else, or not UTF-8.
    #[inline]
    pub fn text(self) -> Result<&'a str, Unusual> {
        text(self.bytes()?)
    }

    /// Merges a `google.protobuf.Duration` into what former values of the field have said.
    ///
    /// # Errors
    /// It is something else.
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

    /// The key and the value of an entry of a map of texts.
    ///
    /// # Errors
    /// It is something else.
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

/// The message is malformed, or holds what only its generated type reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unusual;

impl From<DecodeError> for Unusual {
    fn from(_: DecodeError) -> Self {
        Self
    }
}

/// The fields of a message with their numbers, in the order in which they were written. Nothing follows an error.
#[derive(Debug, Clone)]
pub struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Of an encoded message.
    pub fn of(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Most keys, numbers and lengths have one byte.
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
            // The fields from 16 on.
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

    /// As prost's `decode_varint`, which is a call of its own and keeps its reader out of the registers.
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
                // The last byte holds one bit.
                return if at + 1 < VARINT_BYTES || byte < 2 { Ok(number) } else { Err(Unusual) };
            }
        }
        Err(Unusual)
    }
}

/// The lowest bits of a key: the kind of the value.
const KIND_BITS: u8 = 7;
const VARINT: u8 = WireType::Varint as u8;
const DELIMITED: u8 = WireType::LengthDelimited as u8;
/// No field has the number 0.
const FIRST_KEY: u8 = 1 << 3;
/// The bytes of the longest number.
const VARINT_BYTES: usize = 10;

/// What follows a value of a kind that is not read.
#[cold]
fn skipped(kind: WireType, field: u32, mut rest: &[u8]) -> Result<&[u8], Unusual> {
    skip_field(kind, field, &mut rest, DecodeContext::default())?;
    Ok(rest)
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Value<'a>), Unusual>;

    /// As a call of its own it returns each field through memory.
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

/// The text of a field.
///
/// # Errors
/// It is not UTF-8.
#[inline]
pub fn text(value: &[u8]) -> Result<&str, Unusual> {
    std::str::from_utf8(value).map_err(|_| Unusual)
}

/// Bytes of the length of a message that is written before its length is known. They hold 32 GiB, and gRPC has no message above
/// 4 GiB.
pub const LENGTH_WIDTH: usize = 5;

/// A number in so many bytes, however small it is: its place can be kept free for it.
#[inline]
pub fn padded_varint<const WIDTH: usize>(number: u64) -> [u8; WIDTH] {
    let more = |at: usize| if at + 1 < WIDTH { 0x80 } else { 0 };
    std::array::from_fn(|at| (number >> (7 * at) & 0x7f) as u8 | more(at))
}

/// As prost's `encode_varint`, which copies each byte as a slice.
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

/// Writes a number, a flag or an enum. The default, 0, is left out.
#[inline]
pub fn put_number(field: u32, number: u64, into: &mut Vec<u8>) {
    if number != 0 {
        put_key(field, WireType::Varint, into);
        put_varint(number, into);
    }
}

/// Writes a text or bytes. The default, an empty value, is left out.
#[inline]
pub fn put_bytes(field: u32, value: &[u8], into: &mut Vec<u8>) {
    if put_length(field, value.len(), into) {
        into.extend_from_slice(value);
    }
}

/// Writes what stands before a text or bytes of this length, which the caller adds. Returns false if nothing is to be added.
#[inline]
pub fn put_length(field: u32, length: usize, into: &mut Vec<u8>) -> bool {
    if length > 0 {
        put_key(field, WireType::LengthDelimited, into);
        put_varint(length as u64, into);
    }
    length > 0
}

/// Writes an entry of a map of texts.
pub fn put_entry(field: u32, (key, value): (&str, &str), into: &mut Vec<u8>) {
    put_message(field, 0, into, |into| {
        put_bytes(1, key.as_bytes(), into);
        put_bytes(2, value.as_bytes(), into);
    });
}

/// Writes a `google.protobuf.Duration`.
#[inline]
pub fn put_duration(field: u32, duration: Duration, into: &mut Vec<u8>) {
    put_short_message(field, into, |into| {
        put_number(1, duration.as_secs(), into);
        put_number(2, duration.subsec_nanos().into(), into);
    });
}

/// Writes a message of any length: what `write` writes, and so many bytes that the caller adds behind it.
#[inline]
pub fn put_message(field: u32, following: usize, into: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_behind_length::<LENGTH_WIDTH>(field, following, into, write);
}

/// Writes a message that never has 128 bytes, such as one of a few numbers: one byte holds its length.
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
