//! Containers that are cheap to clone at any size. Their data is split into shards behind `Arc`, and a write after a
//! clone copies only the affected shard.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use crate::limits::{ORDER_CHUNK, SHARD_GROUPS, SHARD_GROWTH, SHARDS_IN_GROUP};
use protocol::JobId;

/// Number of shards for jobs whose ids were created at about the same time.
const WINDOW_SHARDS: u64 = 64;

/// Keys that select their shard.
pub(crate) trait ShardKey: Ord + Clone {
    /// Returns any number. Equal keys must return equal numbers.
    fn shard_hash(&self) -> u64;
}

impl ShardKey for JobId {
    /// Jobs that are created together are mostly also assigned and finished together, so they are stored close together
    /// to use the processor's cache well. An id starts with its time. All ids of 64 ms share [`WINDOW_SHARDS`] neighbouring
    /// shards, so a shard gets about as many of them as are created in a millisecond. The other bits, random or rising,
    /// select one of these shards.
    fn shard_hash(&self) -> u64 {
        let window = (self.0 >> 86) as u64;
        let offset = (self.0 >> 6) as u64 % WINDOW_SHARDS;
        (window.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) * WINDOW_SHARDS + offset
    }
}

impl ShardKey for Arc<str> {
    fn shard_hash(&self) -> u64 {
        hash_of(self)
    }
}

impl ShardKey for String {
    fn shard_hash(&self) -> u64 {
        hash_of(self)
    }
}

fn hash_of(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
    text.bytes().fold(0xCBF2_9CE4_8422_2325, step) >> 16
}

impl ShardKey for u64 {
    fn shard_hash(&self) -> u64 {
        *self >> 8
    }
}

type Shard<K, V> = Arc<SortedMap<K, V>>;
type ShardGroup<K, V> = Arc<Vec<Shard<K, V>>>;

/// A small map, sorted by key. A sorted vector needs less memory than a tree, whose nodes are partly empty.
#[derive(Clone, Debug)]
struct SortedMap<K, V>(Vec<(K, V)>);

impl<K: Ord, V> SortedMap<K, V> {
    fn find(&self, key: &K) -> Result<usize, usize> {
        // Ids grow with time and the newest ones are needed most, so the last entry is compared first.
        match self.0.last().map(|(last, _)| key.cmp(last)) {
            None | Some(Ordering::Greater) => Err(self.0.len()),
            Some(Ordering::Equal) => Ok(self.0.len() - 1),
            Some(Ordering::Less) => self.0.binary_search_by(|(known, _)| known.cmp(key)),
        }
    }
}

/// A map with [`SHARD_GROUPS`] times [`SHARDS_IN_GROUP`] shards.
#[derive(Clone, Debug)]
pub(crate) struct ShardedMap<K, V> {
    groups: Arc<Vec<ShardGroup<K, V>>>,
    len: usize,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        let shard: Shard<K, V> = Arc::new(SortedMap(Vec::new()));
        let group: ShardGroup<K, V> = Arc::new((0..SHARDS_IN_GROUP).map(|_| Arc::clone(&shard)).collect());
        Self { groups: Arc::new((0..SHARD_GROUPS).map(|_| Arc::clone(&group)).collect()), len: 0 }
    }
}

impl<K: ShardKey, V: Clone> ShardedMap<K, V> {
    fn shard(&self, key: &K) -> &SortedMap<K, V> {
        let (group, shard) = shard_of(key);
        &self.groups[group][shard]
    }

    /// Returns the key's shard for writing. Copies the shard if a clone shares it.
    fn shard_mut(&mut self, key: &K) -> &mut SortedMap<K, V> {
        let (group, shard) = shard_of(key);
        let group = &mut Arc::make_mut(&mut self.groups)[group];
        Arc::make_mut(&mut Arc::make_mut(group)[shard])
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let shard = self.shard(key);
        Some(&shard.0[shard.find(key).ok()?].1)
    }

    /// Returns the value for writing. Copies its shard if a clone shares it.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.shard(key).find(key).ok()?;
        Some(&mut self.shard_mut(key).0[at].1)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let shard = self.shard_mut(&key);
        match shard.find(&key) {
            Ok(at) => shard.0[at].1 = value,
            Err(at) => {
                if shard.0.len() == shard.0.capacity() {
                    // By default, `Vec` would double its capacity.
                    shard.0.reserve_exact(SHARD_GROWTH);
                }
                shard.0.insert(at, (key, value));
                self.len += 1;
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.shard(key).find(key).ok()?;
        self.len -= 1;
        let entries = &mut self.shard_mut(key).0;
        let (_, value) = entries.remove(at);
        if entries.len() * 2 <= entries.capacity() {
            entries.shrink_to_fit();
        }
        Some(value)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// All entries, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> + '_ {
        let shards = self.groups.iter().flat_map(|group| group.iter());
        shards.flat_map(|shard| shard.0.iter().map(|(key, value)| (key, value)))
    }
}

/// Group and shard of a key.
fn shard_of<K: ShardKey>(key: &K) -> (usize, usize) {
    let hash = key.shard_hash();
    let shard = (hash % SHARDS_IN_GROUP as u64) as usize;
    ((hash / SHARDS_IN_GROUP as u64 % SHARD_GROUPS as u64) as usize, shard)
}

/// Maps the order of acceptance, counted from 1, to the job. Chunks without jobs are removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct AcceptanceOrder {
    chunks: Arc<BTreeMap<u64, Arc<OrderChunk>>>,
    last: u64,
    len: u64,
}

/// Jobs of one chunk with their positions in it, in order.
#[derive(Clone, Debug, Default)]
struct OrderChunk {
    positions: Vec<u16>,
    jobs: Vec<JobId>,
}

impl AcceptanceOrder {
    /// Appends a job and returns its order.
    pub(crate) fn push(&mut self, job: JobId) -> u64 {
        let order = self.last + 1;
        let chunk = Arc::make_mut(&mut self.chunks).entry(order / ORDER_CHUNK).or_default();
        let chunk = Arc::make_mut(chunk);
        chunk.positions.push((order % ORDER_CHUNK) as u16);
        chunk.jobs.push(job);
        (self.last, self.len) = (order, self.len + 1);
        order
    }

    /// Restores a job from a snapshot. Returns false if `order` is not higher than all before.
    pub(crate) fn restore(&mut self, order: u64, job: JobId) -> bool {
        let rises = order > self.last;
        self.last = order.saturating_sub(1);
        rises && self.push(job) == order
    }

    /// Restores the highest order. Returns false if a job has a higher one.
    pub(crate) fn restore_last(&mut self, last: u64) -> bool {
        let fits = last >= self.last;
        self.last = last;
        fits
    }

    /// All jobs, oldest first.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = JobId> + '_ {
        self.chunks.values().flat_map(|chunk| chunk.jobs.iter().copied())
    }

    pub(crate) fn get(&self, order: u64) -> Option<JobId> {
        let chunk = self.chunks.get(&(order / ORDER_CHUNK))?;
        let at = chunk.positions.binary_search(&((order % ORDER_CHUNK) as u16)).ok()?;
        chunk.jobs.get(at).copied()
    }

    pub(crate) fn remove(&mut self, order: u64) {
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(&(order / ORDER_CHUNK)) else { return };
        let Ok(at) = chunk.positions.binary_search(&((order % ORDER_CHUNK) as u16)) else { return };
        let chunk = Arc::make_mut(chunk);
        chunk.positions.remove(at);
        chunk.jobs.remove(at);
        self.len -= 1;
        if chunk.jobs.is_empty() {
            chunks.remove(&(order / ORDER_CHUNK));
        } else if chunk.jobs.len() * 4 <= chunk.jobs.capacity() {
            chunk.positions.shrink_to_fit();
            chunk.jobs.shrink_to_fit();
        }
    }

    /// The highest order assigned so far.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Jobs with a lower order, newest first.
    pub(crate) fn newest_below(&self, order: u64) -> impl Iterator<Item = JobId> + '_ {
        let chunks = self.chunks.range(..=order / ORDER_CHUNK).rev();
        chunks.flat_map(move |(number, chunk)| {
            let first = number * ORDER_CHUNK;
            let positions = chunk.positions.iter().zip(&chunk.jobs).rev();
            positions.filter(move |(position, _)| first + u64::from(**position) < order).map(|(_, job)| *job)
        })
    }
}

const WORDS: usize = (ORDER_CHUNK / 64) as usize;

/// A set of jobs by their order of acceptance, as bits in chunks. Iterates from the oldest to the newest.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobBitmap {
    chunks: Arc<BTreeMap<u64, Arc<[u64; WORDS]>>>,
    len: u64,
}

impl JobBitmap {
    pub(crate) fn insert(&mut self, order: u64) {
        let (chunk, word, bit) = Self::locate(order);
        let words = Arc::make_mut(&mut self.chunks).entry(chunk).or_default();
        let word = &mut Arc::make_mut(words)[word];
        self.len += u64::from(*word & bit == 0);
        *word |= bit;
    }

    pub(crate) fn remove(&mut self, order: u64) {
        let (chunk, word, bit) = Self::locate(order);
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(words) = chunks.get_mut(&chunk) else { return };
        let words = Arc::make_mut(words);
        self.len -= u64::from(words[word] & bit != 0);
        words[word] &= !bit;
        if words.iter().all(|w| *w == 0) {
            chunks.remove(&chunk);
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.iter_from(0)
    }

    /// The jobs from this order on.
    pub(crate) fn iter_from(&self, order: u64) -> impl Iterator<Item = u64> + '_ {
        let chunks = self.chunks.range(order / ORDER_CHUNK..).flat_map(|(chunk, words)| {
            (0..ORDER_CHUNK)
                .filter(move |i| words[(i / 64) as usize] >> (i % 64) & 1 == 1)
                .map(move |i| chunk * ORDER_CHUNK + i)
        });
        chunks.skip_while(move |known| *known < order)
    }

    pub(crate) fn contains(&self, order: u64) -> bool {
        let (chunk, word, bit) = Self::locate(order);
        self.chunks.get(&chunk).is_some_and(|words| words[word] & bit != 0)
    }

    fn locate(order: u64) -> (u64, usize, u64) {
        let position = order % ORDER_CHUNK;
        (order / ORDER_CHUNK, (position / 64) as usize, 1 << (position % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first id of a period of 64 ms.
    fn id(moment: u64) -> JobId {
        JobId(u128::from(moment) << 86)
    }

    #[test]
    fn jobs_of_one_moment_share_few_pieces_and_those_of_many_are_in_all() {
        let shards = |ids: &mut dyn Iterator<Item = JobId>| {
            let mut sizes = BTreeMap::<_, usize>::new();
            ids.for_each(|id| *sizes.entry(shard_of(&id)).or_default() += 1);
            (sizes.len(), sizes.into_values().max())
        };
        // The largest possible batch, with consecutive ids.
        assert_eq!(shards(&mut (0..10_000).map(|n| JobId(id(9).0 + 0xABCD + n))), (64, Some(192)));
        // A million jobs in twenty seconds.
        let all = SHARD_GROUPS * SHARDS_IN_GROUP;
        let job = |n: u64| JobId((u128::from(1_700_000_000_000 + n / 50) << 80) | u128::from(n) << 6);
        let (used, most) = shards(&mut (0..1_000_000).map(job));
        assert!(used > all * 4 / 5 && most < Some(300), "{used} pieces, the largest has {most:?}");
    }

    #[test]
    fn a_clone_keeps_what_it_saw() {
        let mut map = ShardedMap::default();
        for n in 0..5_000_u64 {
            map.insert(id(n), n);
        }
        let before = map.clone();
        map.remove(&id(7));
        if let Some(value) = map.get_mut(&id(8)) {
            *value = 0;
        }
        assert_eq!((before.len(), map.len()), (5_000, 4_999));
        assert_eq!((before.get(&id(7)), map.get(&id(7))), (Some(&7), None));
        assert_eq!((before.get(&id(8)), map.get(&id(8))), (Some(&8), Some(&0)));
        let shards = |map: &ShardedMap<JobId, u64>| {
            map.groups.iter().flat_map(|group| group.iter().map(Arc::as_ptr)).collect::<Vec<_>>()
        };
        let shared = shards(&before).iter().zip(shards(&map)).filter(|(a, b)| **a == *b).count();
        let all = SHARD_GROUPS * SHARDS_IN_GROUP;
        assert!(shared >= all - 2, "a write copies only its piece, {shared} are still shared");
    }

    #[test]
    fn an_order_that_lost_most_of_its_jobs_is_walked_all_the_same_and_keeps_no_empty_chunk() {
        let mut order = AcceptanceOrder::default();
        for n in 1..=5_000 {
            assert_eq!(order.push(JobId(n)), n as u64);
        }
        let before = order.clone();
        for n in (1..=5_000).filter(|n| *n != 3 && *n != 4_999) {
            order.remove(n);
        }
        assert_eq!((order.len(), order.last(), order.chunks.len()), (2, 5_000, 2));
        assert_eq!((order.get(3), order.get(4)), (Some(JobId(3)), None));
        assert_eq!(order.newest_below(u64::MAX).collect::<Vec<_>>(), [JobId(4_999), JobId(3)]);
        assert_eq!(order.newest_below(4_999).collect::<Vec<_>>(), [JobId(3)]);
        assert_eq!(order.newest_below(3).count(), 0);
        assert_eq!((order.push(JobId(9)), before.newest_below(u64::MAX).count()), (5_001, 5_000));
        let capacity = order.chunks.values().next().map(|chunk| chunk.jobs.capacity());
        assert!(
            capacity.is_some_and(|capacity| capacity < 8),
            "one old job holds no room for a thousand: {capacity:?}"
        );
    }

    #[test]
    fn places_are_walked_from_the_oldest() {
        let mut positions = JobBitmap::default();
        for order in [4_000, 3, 1_024, 1_023, 3] {
            positions.insert(order);
        }
        assert_eq!(positions.iter().collect::<Vec<_>>(), [3, 1_023, 1_024, 4_000]);
        assert_eq!(positions.iter_from(1_024).collect::<Vec<_>>(), [1_024, 4_000]);
        positions.remove(1_023);
        positions.remove(77);
        assert_eq!((positions.len(), positions.iter().count()), (3, 3));
        assert!(positions.contains(3) && !positions.contains(1_023) && !positions.contains(9_999));
    }
}
