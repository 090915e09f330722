//! Encryption of one connection. Data is split into pieces, each encrypted with its number in this direction as the nonce.
//!
//! ```text
//!   piece = 2 bytes: length (big endian) │ that many encrypted bytes, of which the last 16 are the authentication tag
//! ```
//!
//! A piece that was changed, left out, repeated or moved does not match its number and ends the connection.
//!
//! The pieces are transport messages of Noise. `snow` only does the handshake: the cipher of `ring` is faster, and works in place.

use bytes::{Buf, BytesMut};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use snow::HandshakeState;
use snow::error::StateProblem;

/// Maximum size of a piece without its length field: the largest message of Noise.
pub(super) const PIECE_BYTES: usize = 65_535;
/// Size of the authentication tag of a piece.
pub(super) const TAG_BYTES: usize = 16;
const LENGTH_BYTES: usize = 2;

/// A piece is not what the peer encrypted, or the numbers are used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("opening a sealed piece: it was changed, repeated or moved on its way")]
pub(super) struct DecryptError;

/// Encrypts the outgoing direction.
pub(super) struct Encryptor {
    key: Box<LessSafeKey>,
    next_nonce: u64,
}

/// Decrypts the incoming direction.
pub(super) struct Decryptor {
    key: Box<LessSafeKey>,
    next_nonce: u64,
    /// Received bytes that are not decrypted yet.
    pub(super) encrypted: BytesMut,
}

/// Splits the result of a handshake into both directions.
pub(super) fn split(mut handshake: HandshakeState) -> Result<(Encryptor, Decryptor), snow::Error> {
    if !handshake.is_handshake_finished() {
        return Err(StateProblem::HandshakeNotFinished.into());
    }
    let (of_initiator, of_responder) = handshake.dangerously_get_raw_split();
    let (outgoing, incoming) =
        if handshake.is_initiator() { (of_initiator, of_responder) } else { (of_responder, of_initiator) };
    let encryptor = Encryptor { key: key(&outgoing)?, next_nonce: 0 };
    let decryptor = Decryptor { key: key(&incoming)?, next_nonce: 0, encrypted: BytesMut::new() };
    Ok((encryptor, decryptor))
}

/// The box keeps half a kilobyte out of each future that holds a connection.
fn key(bytes: &[u8]) -> Result<Box<LessSafeKey>, snow::Error> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, bytes).map_err(|_| snow::Error::Input)?;
    Ok(Box::new(LessSafeKey::new(key)))
}

/// The nonce of a piece as Noise defines it: four zeros, and the number in little endian.
fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[4..].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

impl Encryptor {
    /// Encrypts `plain` in pieces and appends them to `out`.
    pub(super) fn encrypt(&mut self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), DecryptError> {
        for part in plain.chunks(PIECE_BYTES - TAG_BYTES) {
            let length = u16::try_from(part.len() + TAG_BYTES).map_err(|_| DecryptError)?;
            let nonce = nonce(self.next_nonce);
            self.next_nonce = self.next_nonce.checked_add(1).ok_or(DecryptError)?;
            out.extend_from_slice(&length.to_be_bytes());
            let start = out.len();
            out.extend_from_slice(part);
            let tag = self.key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut out[start..]);
            out.extend_from_slice(tag.map_err(|_| DecryptError)?.as_ref());
        }
        Ok(())
    }
}

impl Decryptor {
    /// Decrypts all complete pieces that were received, and appends their content to `plain`.
    pub(super) fn decrypt(&mut self, plain: &mut BytesMut) -> Result<(), DecryptError> {
        while let Some(length) = self.encrypted.first_chunk::<LENGTH_BYTES>() {
            let encrypted_bytes = usize::from(u16::from_be_bytes(*length));
            if encrypted_bytes < TAG_BYTES {
                return Err(DecryptError);
            }
            let end = LENGTH_BYTES + encrypted_bytes;
            let Some(piece) = self.encrypted.get_mut(LENGTH_BYTES..end) else { break };
            let part = self.key.open_in_place(nonce(self.next_nonce), Aad::empty(), piece);
            plain.extend_from_slice(part.map_err(|_| DecryptError)?);
            self.next_nonce = self.next_nonce.checked_add(1).ok_or(DecryptError)?;
            self.encrypted.advance(end);
        }
        Ok(())
    }
}
