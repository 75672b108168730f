//! Where the requests of a service go now.

use crate::manifest::{Manifest, RecordSet, TrafficRecord};
use crate::plan::shift::{Shares, answers};
use crate::state::Service;

impl Service {
    /// The shares as they are, with the active region's 100 % written out.
    pub fn current_shares(&self) -> Shares {
        if self.shares.is_empty() { Shares::all_to(self.active.as_str()) } else { self.shares.clone() }
    }

    /// What the name answers now, if nobody else changed it.
    pub fn current_answers(&self, record: &TrafficRecord) -> Result<Vec<RecordSet>, String> {
        let published = self.with_effective_ttls();
        let same = |other: &&TrafficRecord| other.name == record.name;
        let record = published.manifest.traffic.iter().find(same).unwrap_or(record);
        if record.tracks_writer {
            return answers(&published.manifest, record, &Shares::all_to(self.active.as_str()));
        }
        answers(&published.manifest, record, &self.current_shares())
    }

    /// The manifest as agents should find the names: during a shift they answer the mixture, not the active region alone; around
    /// a planned move their TTLs are short.
    pub fn effective_manifest(&self) -> Manifest {
        let mut manifest = self.manifest.clone();
        if self.shares.is_empty() && !self.ttls.short {
            return manifest;
        }
        for (record, own) in manifest.traffic.iter_mut().zip(&self.manifest.traffic) {
            if let Ok(sets) = self.current_answers(own) {
                record.active.insert(self.active.clone(), sets);
            }
        }
        manifest
    }
}

/// The destinations, other than the active region itself, that get more than before.
pub fn gaining_destinations<'s>(service: &Service, shares: &'s Shares) -> Vec<&'s str> {
    let before = service.current_shares();
    let names = shares.weights().keys().map(String::as_str);
    names.filter(|name| *name != service.active.as_str() && shares.gains(name, &before)).collect()
}
