//! The identity of a data directory, from its control file. It can be read whether or not the server runs.

use crate::postgres::provider::state::{ServerState, parse_lsn};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ControlData {
    pub system_identifier: String,
    /// The newest timeline that the server has written or replayed.
    pub timeline: u32,
    pub is_standby: bool,
    /// The mesh has fenced it, so its timeline does not make it the newer one. The control file does not show this.
    pub is_demoted: bool,
    /// For a primary that was shut down cleanly: the position of its last WAL record.
    pub shutdown_at: Option<u64>,
    /// For a standby: it has replayed at least this far.
    pub min_recovery_point: u64,
}

impl ControlData {
    /// `output` is that of pg_controldata in the C locale. `None` if a value is missing or the file is damaged, which
    /// pg_controldata reports only as a warning.
    pub(super) fn parse(output: &str) -> Option<Self> {
        if output.lines().any(|line| line.starts_with("WARNING")) {
            return None;
        }
        let value =
            |name: &str| output.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim);
        let timeline = |name: &str| value(name)?.parse::<u32>().ok();
        let (is_standby, is_clean) = match value("Database cluster state")? {
            "shut down" => (false, true),
            "in production" | "shutting down" | "in crash recovery" => (false, false),
            "shut down in recovery" | "in archive recovery" => (true, false),
            _ => return None,
        };
        Some(Self {
            system_identifier: value("Database system identifier")?.to_owned(),
            // Until the first checkpoint after a promotion, only the second value has the new timeline.
            timeline: timeline("Latest checkpoint's TimeLineID")?.max(timeline("Min recovery ending loc's timeline")?),
            is_standby,
            is_demoted: false,
            min_recovery_point: parse_lsn(value("Minimum recovery ending location")?)?,
            shutdown_at: Some(parse_lsn(value("Latest checkpoint location")?)?).filter(|_| is_clean),
        })
    }

    /// Why this directory must not be rebuilt from `source`.
    pub(super) fn refusal(&self, source: &ServerState) -> Option<String> {
        // SQL shows the identifier as a signed number, pg_controldata as an unsigned one.
        let source_identifier = source.system_identifier.parse::<i64>().map(i64::cast_unsigned).ok();
        if source_identifier.is_none() || source_identifier != self.system_identifier.parse().ok() {
            return Some(format!(
                "the data directory's system identifier is {}, the source's {}: they were never one database. Check \
                 `data-directory` in the manifest",
                self.system_identifier, source.system_identifier
            ));
        }
        let is_newer = self.timeline > source.timeline || (self.timeline == source.timeline && !self.is_standby);
        (is_newer && !self.is_demoted).then(|| {
            format!(
                "the data directory is on timeline {}, and the source's is {}: it may be the newer one. If it is not \
                 needed, move it away and retry",
                self.timeline, source.timeline
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED_AFTER_PROMOTION: &str = "Database system identifier:           7
Database cluster state:               in production
Latest checkpoint location:           0/2000060
Latest checkpoint's TimeLineID:       1
Minimum recovery ending location:     0/3000000
Min recovery ending loc's timeline:   2
";

    #[test]
    fn a_promotion_counts_before_its_first_checkpoint_and_a_damaged_file_is_unknown() {
        let control = ControlData::parse(KILLED_AFTER_PROMOTION).expect("it is complete");
        assert_eq!((control.timeline, control.is_standby, control.shutdown_at), (2, false, None));
        assert_eq!(ControlData::parse(&format!("WARNING: Calculated CRC checksum\n{KILLED_AFTER_PROMOTION}")), None);
        assert_eq!(ControlData::parse(&KILLED_AFTER_PROMOTION.replace("in production", "starting up")), None);
        assert_eq!(ControlData::parse(""), None);
    }
}
