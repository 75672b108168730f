//! Checksums of ranges of keys: two tables are compared without keeping their items.
//!
//! Tables are read in no order that both share. So each item is added to the sum of its range, which is the same in whichever
//! order items are added.

use super::item::{Digest, digest};

/// A million items make 244 a range.
const RANGES: usize = 4096;

/// A part of all keys, by the hash of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange(u16);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    pub items: u64,
    content: (u64, u64),
}

#[derive(Clone, Debug)]
pub struct RangeChecksums(Vec<Checksum>);

impl Default for RangeChecksums {
    fn default() -> Self {
        Self(vec![Checksum::default(); RANGES])
    }
}

impl KeyRange {
    /// `key` is the text of the key.
    pub fn for_key(key: &[u8]) -> Self {
        let [first, second, ..] = digest(key);
        Self(u16::from_be_bytes([first, second]) >> 4)
    }

    /// As it is shown: three hex digits.
    pub fn name(self) -> String {
        format!("{:03x}", self.0)
    }
}

impl RangeChecksums {
    pub fn add(&mut self, range: KeyRange, item: Digest) {
        let Some(sum) = self.0.get_mut(usize::from(range.0)) else { return };
        let full = u128::from_le_bytes(item);
        let half = |value: u128| u64::try_from(value & u128::from(u64::MAX)).unwrap_or_default();
        sum.items += 1;
        sum.content.0 = sum.content.0.wrapping_add(half(full));
        sum.content.1 = sum.content.1.wrapping_add(half(full >> 64));
    }

    pub fn items(&self) -> u64 {
        self.0.iter().map(|sum| sum.items).sum()
    }

    /// Each range that is not the same in both, with how many items it has here and there.
    pub fn differing(&self, other: &Self) -> Vec<(KeyRange, u64, u64)> {
        let both = self.0.iter().zip(&other.0).enumerate().filter(|(_, (left, right))| left != right);
        both.filter_map(|(at, (left, right))| Some((KeyRange(u16::try_from(at).ok()?), left.items, right.items)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom as _;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const SEEDS: u64 = 100;

    fn add(ranges: &mut RangeChecksums, (key, value): (u32, u32)) {
        ranges.add(KeyRange::for_key(&key.to_le_bytes()), digest(&[key.to_le_bytes(), value.to_le_bytes()].concat()));
    }

    #[test]
    fn the_order_is_ignored_and_every_difference_is_found_in_its_range() {
        for seed in 0..SEEDS {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut items: Vec<(u32, u32)> = (0..2000).map(|key| (key, rng.random())).collect();
            let (mut left, mut right) = (RangeChecksums::default(), RangeChecksums::default());
            items.iter().for_each(|item| add(&mut left, *item));
            items.shuffle(&mut rng);
            let changed = items[0];
            items.iter().skip(1).for_each(|item| add(&mut right, *item));
            let range = KeyRange::for_key(&changed.0.to_le_bytes());
            let differing = left.differing(&right);
            assert_eq!(
                differing.iter().map(|(range, ..)| *range).collect::<Vec<_>>(),
                [range],
                "seed {seed}: one is missing"
            );
            let mut full = right.clone();
            add(&mut full, changed);
            assert_eq!(left.differing(&full), [], "seed {seed}");
            add(&mut right, (changed.0, changed.1.wrapping_add(1)));
            assert_eq!(left.differing(&right).len(), 1, "seed {seed}: one has another value");
            assert_eq!(left.items(), right.items());
        }
    }
}
