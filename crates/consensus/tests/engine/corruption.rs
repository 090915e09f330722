//! Invalid messages from a faulty peer.

use super::rng::Rng;
use consensus::{Entry, Message};

/// The fields of a message in their order on the wire.
#[derive(serde::Serialize, serde::Deserialize)]
struct Fields {
    kind: u8,
    ends: [u64; 2],
    numbers: [u64; 5],
    reject: bool,
    hint: u64,
    context: bytes::Bytes,
    entries: Vec<Entry>,
    base: Option<SnapshotFields>,
}

/// The fields of a [`consensus::SnapshotMeta`] in their order on the wire.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct SnapshotFields {
    numbers: [u64; 2],
    members: [Vec<u64>; 4],
    auto_leave: bool,
}

/// Returns the message with one or two fields changed to a similar or an extreme value.
pub(crate) fn corrupt(bytes: &[u8], rng: &mut Rng) -> Message {
    let mut fields: Fields = postcard::from_bytes(bytes).unwrap();
    for _ in 0..=rng.below(2) {
        let number = match rng.below(4) {
            0 => rng.below(4),
            1 => u64::MAX - rng.below(3),
            _ => rng.below(60),
        };
        match rng.below(15) {
            0 => fields.kind = rng.below(12) as u8,
            1 => fields.ends[rng.below(2) as usize] = number,
            2..7 => fields.numbers[rng.below(5) as usize] = number,
            7 => fields.reject = !fields.reject,
            8 => fields.hint = number,
            9 => fields.context = vec![7; rng.below(100) as usize].into(),
            10 => fields.entries.clear(),
            11 => {
                let base = fields.base.get_or_insert_default();
                base.numbers[rng.below(2) as usize] = number;
                base.members[rng.below(4) as usize].push(rng.below(5));
                base.auto_leave = rng.percent(20);
            }
            12 => {
                // A consistent snapshot message.
                fields.kind = 11;
                fields.entries.clear();
                let members = [vec![1, 2, 3], vec![], vec![], vec![]];
                let numbers = [2 + rng.below(60), rng.below(4)];
                fields.base = Some(SnapshotFields { numbers, members, auto_leave: false });
            }
            13 => fields.base = None,
            _ => {
                let data = vec![rng.below(256) as u8; rng.below(20) as usize].into();
                let kind = if rng.percent(50) { consensus::Kind::Normal } else { consensus::Kind::Members };
                let index = fields.numbers[2].wrapping_add(1);
                fields.entries.push(Entry { term: number, index, kind, data });
            }
        }
    }
    postcard::from_bytes(&postcard::to_allocvec(&fields).unwrap()).unwrap()
}
