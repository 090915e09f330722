//! The sorted positions of the jobs in one group. A group can hold a million jobs. Chunks need less memory than a tree,
//! whose nodes stay half empty when values are added at the end.

use alloc::collections::VecDeque;

use super::QueuePosition;
use crate::limits::{POSITION_CHUNK, POSITIONS_KEPT};

/// A sorted set, optimized for adding at the end and removing at the front.
#[derive(Clone, Debug, Default)]
pub(super) struct PositionSet {
    /// Each chunk is sorted, not empty, and ends before the next one begins.
    chunks: VecDeque<VecDeque<QueuePosition>>,
}

impl PositionSet {
    pub(super) fn first(&self) -> Option<QueuePosition> {
        self.chunks.front()?.front().copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = QueuePosition> {
        self.chunks.iter().flatten().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn contains(&self, position: QueuePosition) -> bool {
        self.find(position).is_ok()
    }

    /// Chunk and index of a position: where it is (`Ok`), or where it would be inserted (`Err`).
    fn find(&self, position: QueuePosition) -> Result<(usize, usize), (usize, usize)> {
        let begins = |chunk: &VecDeque<QueuePosition>| chunk.front().is_some_and(|first| *first <= position);
        // Most searches are for one of the ends, which needs no binary search over the chunks.
        let chunk = match self.chunks.len() {
            0 => return Err((0, 0)),
            len if self.chunks.back().is_some_and(begins) => len - 1,
            _ if self.chunks.front().and_then(VecDeque::back).is_some_and(|last| position <= *last) => 0,
            _ => self.chunks.partition_point(begins).saturating_sub(1),
        };
        match self.chunks[chunk].binary_search(&position) {
            Ok(at) => Ok((chunk, at)),
            Err(at) => Err((chunk, at)),
        }
    }

    pub(super) fn insert(&mut self, position: QueuePosition) {
        let Err((chunk, at)) = self.find(position) else { return };
        match self.chunks.get_mut(chunk) {
            None => self.chunks.push_back(VecDeque::from([position])),
            Some(full) if full.len() >= POSITION_CHUNK => {
                if at < full.len() {
                    let upper = full.split_off(full.len() / 2);
                    self.chunks.insert(chunk + 1, upper);
                    return self.insert(position);
                }
                match self.chunks.get_mut(chunk + 1) {
                    Some(next) if next.len() < POSITION_CHUNK => next.push_front(position),
                    _ => self.chunks.insert(chunk + 1, VecDeque::from([position])),
                }
            }
            Some(known) => known.insert(at, position),
        }
    }

    /// Returns false if the position was not in the set.
    pub(super) fn remove(&mut self, position: QueuePosition) -> bool {
        let Ok((chunk, at)) = self.find(position) else { return false };
        let positions = &mut self.chunks[chunk];
        positions.remove(at);
        if positions.is_empty() {
            self.chunks.remove(chunk);
        } else if positions.capacity() > POSITIONS_KEPT && positions.len() * 4 <= positions.capacity() {
            positions.shrink_to_fit();
        }
        true
    }

    /// Replaces a position by another one. Returns false if `before` was not in the set.
    pub(super) fn replace(&mut self, before: QueuePosition, after: QueuePosition) -> bool {
        let Ok((chunk, at)) = self.find(before) else { return false };
        if self.is_between(chunk, at, after) {
            self.chunks[chunk][at] = after;
        } else {
            self.remove(before);
            self.insert(after);
        }
        true
    }

    /// Returns true if `turn` would be in order at this place.
    fn is_between(&self, chunk: usize, at: usize, position: QueuePosition) -> bool {
        let positions = &self.chunks[chunk];
        let next = positions.get(at + 1).or_else(|| self.chunks.get(chunk + 1)?.front());
        let last = match at.checked_sub(1) {
            Some(at) => positions.get(at),
            None => chunk.checked_sub(1).and_then(|chunk| self.chunks[chunk].back()),
        };
        last.is_none_or(|last| *last < position) && next.is_none_or(|next| position < *next)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    impl PositionSet {
        /// All positions, after checking the order and the chunk sizes.
        fn whole(&self) -> BTreeSet<QueuePosition> {
            let all: alloc::vec::Vec<QueuePosition> = self.chunks.iter().flatten().copied().collect();
            assert!(all.is_sorted_by(|a, b| a < b), "{all:?}");
            assert!(self.chunks.iter().all(|chunk| (1..=POSITION_CHUNK).contains(&chunk.len())));
            all.into_iter().collect()
        }
    }

    fn position(number: u64) -> QueuePosition {
        QueuePosition { due_ms: number / 4, order: number }
    }

    /// Pseudo-random numbers.
    fn random(state: &mut u64) -> u64 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *state >> 33
    }

    #[test]
    fn it_is_the_set_that_a_tree_is() {
        for seed in 0..8 {
            let (mut state, mut positions, mut tree) = (seed, PositionSet::default(), BTreeSet::new());
            // The set first grows, then keeps its size, then shrinks.
            for (steps, grows_of_ten) in [(6_000, 8), (6_000, 5), (20_000, 1)] {
                let span = 40 * POSITION_CHUNK as u64;
                for _ in 0..steps {
                    let (what, number) = (random(&mut state) % 10, position(random(&mut state) % span));
                    let known = tree.range(number..).next().copied();
                    if what < grows_of_ten {
                        positions.insert(number);
                        tree.insert(number);
                    } else if let Some(known) = known.filter(|_| what % 2 == 0) {
                        let after = position(known.order + random(&mut state) % 5);
                        assert!(positions.replace(known, after));
                        tree.remove(&known);
                        tree.insert(after);
                    } else {
                        let gone = if what == 9 { known.unwrap_or(number) } else { number };
                        assert_eq!(positions.remove(gone), tree.remove(&gone));
                    }
                    assert_eq!(positions.first(), tree.first().copied());
                    assert_eq!(
                        (positions.is_empty(), positions.contains(number)),
                        (tree.is_empty(), tree.contains(&number))
                    );
                }
                assert_eq!(positions.whole(), tree);
            }
            // Removes the rest in random order. Empty chunks must disappear.
            while !tree.is_empty() {
                let number = position(random(&mut state) % (40 * POSITION_CHUNK as u64));
                let gone = tree.range(number..).next().or(tree.last()).copied().unwrap();
                assert!(tree.remove(&gone) && positions.remove(gone));
                assert_eq!(
                    (positions.first(), positions.is_empty()),
                    (tree.first().copied(), tree.is_empty())
                );
            }
            assert_eq!(positions.chunks.len(), 0);
        }
    }

    #[test]
    fn what_comes_backwards_between_two_chunks_fills_chunks_too() {
        let mut positions = PositionSet::default();
        let (full, many) = (POSITION_CHUNK as u64, 20 * POSITION_CHUNK as u64);
        (0..full).chain([full + many]).for_each(|number| positions.insert(position(number)));
        (full..full + many).rev().for_each(|number| positions.insert(position(number)));
        assert_eq!((positions.whole().len() as u64, positions.chunks.len()), (full + many + 1, 22));
    }

    #[test]
    fn at_its_ends_it_fills_whole_chunks_and_empties_them() {
        let mut positions = PositionSet::default();
        let many = 10 * POSITION_CHUNK as u64;
        for number in 0..many {
            positions.insert(position(number));
        }
        assert_eq!(positions.chunks.len(), 10);
        // Arriving jobs are behind all others and get their final position when they are applied.
        let arriving = |number| QueuePosition { due_ms: u64::MAX, order: number };
        for number in 0..100 {
            positions.insert(arriving(number));
        }
        for number in 0..100 {
            assert!(positions.replace(arriving(number), position(many + number)));
            assert!(!positions.replace(arriving(number), position(many + number)), "it is gone");
        }
        assert_eq!(positions.chunks.len(), 11);
        for number in 0..many + 100 {
            assert!(positions.remove(position(number)) && !positions.remove(position(number)));
        }
        assert!(positions.is_empty() && positions.first().is_none());
    }
}
