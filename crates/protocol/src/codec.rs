//! Encoding of messages between nodes: postcard, with a size limit that is checked before decoding.

use alloc::vec::Vec;
use postcard::ser_flavors;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The bytes are not a valid message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Larger than the maximum size of a message.
    #[error("reading a message: {bytes} bytes, the limit is {limit}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Not in the expected format.
    #[error("reading a message: {0}")]
    Malformed(&'static str),
}

/// Encodes a message.
///
/// # Panics
/// Never for types of this project: they have no maps with foreign keys and no sequences of unknown length.
#[must_use]
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    // Reserves the exact size. A growing vector would copy a large message several times.
    let bytes = postcard::experimental::serialized_size(message).unwrap_or_default();
    append(message, Vec::with_capacity(bytes))
}

/// Appends an encoded message to `buffer`. [`decode_all`] decodes such a sequence.
///
/// # Panics
/// Never, as [`encode`].
#[must_use]
pub fn append<T: Serialize>(message: &T, buffer: Vec<u8>) -> Vec<u8> {
    match postcard::serialize_with_flavor(message, VecFlavor(buffer)) {
        Ok(bytes) => bytes,
        Err(error) => unreachable!("our own messages always encode: {error}"),
    }
}

/// Appends to a vector. Postcard's own implementation copies payloads byte by byte.
struct VecFlavor(Vec<u8>);

impl ser_flavors::Flavor for VecFlavor {
    type Output = Vec<u8>;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}

/// Decodes a sequence of messages of the same type, with at most [`limits::MESSAGE_BYTES`] in total.
///
/// # Errors
/// [`DecodeError`] if they are too large or any of them is invalid.
pub fn decode_all<T: DeserializeOwned>(bytes: &[u8]) -> Result<Vec<T>, DecodeError> {
    check_size(bytes)?;
    let (mut values, mut rest) = (Vec::new(), bytes);
    while !rest.is_empty() {
        let (value, left) = decode_first(rest)?;
        if left.len() == rest.len() {
            return Err(DecodeError::Malformed("a message of no bytes"));
        }
        values.push(value);
        rest = left;
    }
    Ok(values)
}

/// Decodes a message of at most [`limits::MESSAGE_BYTES`], which must use all bytes. It may borrow from them.
///
/// # Errors
/// [`DecodeError`] if the message is too large or truncated, or if bytes are left.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    check_size(bytes)?;
    match decode_first(bytes)? {
        (value, []) => Ok(value),
        _ => Err(LEFT_OVER),
    }
}

pub(crate) const LEFT_OVER: DecodeError = DecodeError::Malformed("bytes left over");

/// Checks the maximum size of a message.
pub(crate) fn check_size(bytes: &[u8]) -> Result<(), DecodeError> {
    match bytes.len() {
        0..=limits::MESSAGE_BYTES => Ok(()),
        bytes => Err(DecodeError::TooLarge { bytes, limit: limits::MESSAGE_BYTES }),
    }
}

/// Decodes the first message in these bytes. Also returns the remaining bytes.
///
/// # Errors
/// [`DecodeError`] if the message is truncated or of another type.
pub fn decode_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(|_| DecodeError::Malformed("not in our form"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_written_behind_each_other_are_read_back_in_order_and_all_or_none() {
        let mut bytes = Vec::new();
        for number in [1_u64, 300, 70_000] {
            bytes = append(&number, bytes);
        }
        assert_eq!(decode_all::<u64>(&bytes), Ok([1, 300, 70_000].to_vec()));
        bytes.push(0xff);
        assert!(decode_all::<u64>(&bytes).is_err());
        assert!(decode_all::<()>(&[0]).is_err(), "what takes no bytes would never end");
    }
}
