//! Durations and numbers of the core as a manifest writes them, so that the table of keys need not state a default again.

use std::time::Duration;

/// A constant [`Duration`] as a `&'static str` like `30s`, or a constant number between two texts.
macro_rules! written {
    ($duration:expr) => {{
        const TEXT: &$crate::fields::durations::Text = &$crate::fields::durations::Text::new($duration);
        TEXT.as_str()
    }};
    ($before:literal, $number:expr, $after:literal) => {{
        const TEXT: &$crate::fields::durations::Text =
            &$crate::fields::durations::Text::between($before, $number as u128, $after);
        TEXT.as_str()
    }};
}

pub(super) use written;

/// Enough for the description of a key.
const LEN_MAX: usize = 160;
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
        let (number, unit) = match duration.as_millis() {
            ms if ms > DAY_MS && ms.is_multiple_of(DAY_MS) => (ms / DAY_MS, "d"),
            ms if ms.is_multiple_of(HOUR_MS) => (ms / HOUR_MS, "h"),
            ms if ms.is_multiple_of(60_000) => (ms / 60_000, "m"),
            ms if ms.is_multiple_of(1000) => (ms / 1000, "s"),
            ms => (ms, "ms"),
        };
        Self::between("", number, unit)
    }

    pub const fn between(before: &str, mut number: u128, after: &str) -> Self {
        let (mut bytes, mut start) = ([0; LEN_MAX], LEN_MAX - after.len());
        bytes.split_at_mut(start).1.copy_from_slice(after.as_bytes());
        loop {
            start -= 1;
            bytes[start] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                break;
            }
        }
        start -= before.len();
        bytes.split_at_mut(start).1.split_at_mut(before.len()).0.copy_from_slice(before.as_bytes());
        Self { bytes, start }
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.start).1) {
            Ok(text) => text,
            Err(_) => panic!("it is made of whole texts and digits"),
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
            assert_eq!(mesh_core::model::time::parse_duration(text), Some(duration));
        }
    }
}
