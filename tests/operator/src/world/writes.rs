//! A set of writes. Each write has a number, and is one bit.

use std::ops::{BitOr, Sub};

const WORDS: usize = 16;

/// Clients stop after this many writes, which few sequences reach.
pub const WRITES_MAX: usize = WORDS * 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Writes([u64; WORDS]);

impl Writes {
    pub const fn insert(&mut self, write: usize) {
        self.0[write / 64] |= 1 << (write % 64);
    }

    pub fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }

    pub fn numbers(&self) -> impl Iterator<Item = usize> {
        (0..WRITES_MAX).filter(|write| self.0[write / 64] & (1 << (write % 64)) != 0)
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl BitOr for Writes {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }
}

impl Sub for Writes {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }
}
