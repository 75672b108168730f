//! Which database accepted writes when, whoever sent them: what a checker of "one writer at every instant" reads.

use serde::Serialize;

use super::InstanceKey;

/// Clients that write without pause are never silent for so long; after it a new span begins.
const PAUSE_MS: u64 = 1000;
/// Beyond this many the oldest are forgotten.
const SPANS_MAX: usize = 10_000;

/// A time in which one database accepted one write after another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WriteSpan {
    pub region: String,
    pub instance: String,
    /// Its first accepted write, and its last.
    pub from_ms: u64,
    pub to_ms: u64,
    pub writes: u64,
}

#[derive(Debug, Default)]
pub struct WriteLog {
    all: Vec<WriteSpan>,
}

impl WriteLog {
    pub fn record(&mut self, key: &InstanceKey, at_ms: u64) {
        let last = self.all.iter_mut().rev().find(|span| span.region == key.region && span.instance == key.id);
        if let Some(span) = last.filter(|span| at_ms.saturating_sub(span.to_ms) <= PAUSE_MS) {
            (span.to_ms, span.writes) = (at_ms, span.writes + 1);
            return;
        }
        if self.all.len() >= SPANS_MAX {
            self.all.drain(..SPANS_MAX / 10);
        }
        let (region, instance) = (key.region.clone(), key.id.clone());
        self.all.push(WriteSpan { region, instance, from_ms: at_ms, to_ms: at_ms, writes: 1 });
    }

    pub fn all(&self) -> &[WriteSpan] {
        &self.all
    }
}
