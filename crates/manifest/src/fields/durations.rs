//! Durations of the core as a manifest writes them, so that the table of keys need not state a default again.

use std::time::Duration;

/// A constant [`Duration`] as a `&'static str` like `30s`.
macro_rules! written {
    ($duration:expr) => {{
        const TEXT: &$crate::fields::durations::Text = &$crate::fields::durations::Text::new($duration);
        TEXT.as_str()
    }};
}

pub(super) use written;

/// The 39 digits of a `u128`, and a unit.
const LEN_MAX: usize = 41;
const HOUR_MS: u128 = 3_600_000;
const DAY_MS: u128 = 24 * HOUR_MS;

pub(super) struct Text {
    bytes: [u8; LEN_MAX],
    start: usize,
}

#[expect(clippy::indexing_slicing, clippy::panic, reason = "used in constants, where a mistake is a compile error")]
impl Text {
    /// In the largest unit that leaves no fraction. One day is `24h`.
    pub const fn new(duration: Duration) -> Self {
        let (mut number, unit) = match duration.as_millis() {
            ms if ms > DAY_MS && ms.is_multiple_of(DAY_MS) => (ms / DAY_MS, "d"),
            ms if ms.is_multiple_of(HOUR_MS) => (ms / HOUR_MS, "h"),
            ms if ms.is_multiple_of(60_000) => (ms / 60_000, "m"),
            ms if ms.is_multiple_of(1000) => (ms / 1000, "s"),
            ms => (ms, "ms"),
        };
        let (mut bytes, mut start) = ([0; LEN_MAX], LEN_MAX - unit.len());
        bytes.split_at_mut(start).1.copy_from_slice(unit.as_bytes());
        loop {
            start -= 1;
            bytes[start] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                return Self { bytes, start };
            }
        }
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.start).1) {
            Ok(text) => text,
            Err(_) => panic!("digits and units are ASCII"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_written_in_its_largest_whole_unit_and_read_back() {
        let expected = [(1500, "1500ms"), (90_000, "90s"), (600_000, "10m"), (86_400_000, "24h"), (604_800_000, "7d")];
        for (millis, text) in expected {
            let duration = Duration::from_millis(millis);
            assert_eq!(Text::new(duration).as_str(), text);
            assert_eq!(crate::scalar::duration(text), Some(duration));
        }
    }
}
