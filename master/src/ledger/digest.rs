//! A running digest of everything that was applied. Nodes compare it: equal ledgers have equal digests.

use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// The running digest: FNV in 64-bit steps. It detects faults, not attacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunningDigest(u64);

impl Default for RunningDigest {
    fn default() -> Self {
        Self(0xCBF2_9CE4_8422_2325)
    }
}

impl RunningDigest {
    /// Continues from an earlier value.
    pub(crate) fn of_value(value: u64) -> Self {
        Self(value)
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }

    /// Adds a value by its encoded bytes, without allocating them.
    pub(crate) fn add<T: Serialize>(&mut self, value: &T) {
        match postcard::serialize_with_flavor(value, *self) {
            Ok(after) => *self = after,
            Err(error) => unreachable!("our own values always encode: {error}"),
        }
    }

    fn step(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x0100_0000_01B3).rotate_left(23);
    }
}

impl Flavor for RunningDigest {
    type Output = Self;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.step(u64::from(byte) | 0x100);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.step(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.step(u64::from_le_bytes(word));
        }
        self.step(bytes.len() as u64);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Self> {
        Ok(self)
    }
}
