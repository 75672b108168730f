//! What the status of a DB instance means (AWS, "DB instance status").

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DbStatus {
    /// The instance serves and accepts every change.
    Available,
    /// The instance serves and accepts most changes, while RDS works on its storage for up to a day.
    Busy,
    /// The instance serves, and accepts the next change when the current one has finished.
    Changing,
    /// The instance does not serve now, but will recover automatically.
    Down,
    /// The instance needs a person's intervention.
    Stuck,
    /// AWS has a status that is not listed here: nothing is concluded from it.
    Unknown,
}

/// For an instance whose storage is being worked on. AWS gives no bound; most take hours.
pub const BUSY_DURATION_TEXT: &str = "hours, at most about a day";

const STATUSES: [(&str, DbStatus); 35] = [
    ("available", DbStatus::Available),
    ("backing-up", DbStatus::Changing),
    ("configuring-associations", DbStatus::Changing),
    ("configuring-enhanced-monitoring", DbStatus::Changing),
    ("configuring-iam-database-auth", DbStatus::Changing),
    ("configuring-log-exports", DbStatus::Changing),
    ("converting-to-vpc", DbStatus::Changing),
    ("creating", DbStatus::Down),
    ("deleted", DbStatus::Stuck),
    ("deleting", DbStatus::Stuck),
    ("failed", DbStatus::Stuck),
    ("inaccessible-encryption-credentials", DbStatus::Stuck),
    ("inaccessible-encryption-credentials-recoverable", DbStatus::Stuck),
    ("incompatible-network", DbStatus::Stuck),
    ("incompatible-option-group", DbStatus::Stuck),
    ("incompatible-parameters", DbStatus::Stuck),
    ("incompatible-restore", DbStatus::Stuck),
    ("insufficient-capacity", DbStatus::Stuck),
    ("maintenance", DbStatus::Down),
    ("modify-failed", DbStatus::Stuck),
    ("modifying", DbStatus::Changing),
    ("moving-to-vpc", DbStatus::Changing),
    ("rebooting", DbStatus::Down),
    ("renaming", DbStatus::Changing),
    ("resetting-master-credentials", DbStatus::Changing),
    ("restore-error", DbStatus::Stuck),
    ("starting", DbStatus::Down),
    ("stopped", DbStatus::Stuck),
    ("stopping", DbStatus::Stuck),
    ("storage-config-upgrade", DbStatus::Changing),
    ("storage-full", DbStatus::Stuck),
    ("storage-initialization", DbStatus::Busy),
    ("storage-optimization", DbStatus::Busy),
    ("upgrade-failed", DbStatus::Stuck),
    ("upgrading", DbStatus::Down),
];

impl DbStatus {
    pub fn parse(status: &str) -> Self {
        match STATUSES.iter().find(|(name, _)| *name == status) {
            Some((_, meaning)) => *meaning,
            // Each of these names a setting that a person has to correct.
            None if status.starts_with("incompatible-") => Self::Stuck,
            None => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_whose_storage_is_being_worked_on_serves() {
        assert_eq!(DbStatus::parse("storage-optimization"), DbStatus::Busy);
        assert_eq!(DbStatus::parse("storage-initialization"), DbStatus::Busy);
    }

    #[test]
    fn a_status_that_needs_an_operator_is_not_awaited() {
        for status in ["upgrade-failed", "inaccessible-encryption-credentials-recoverable", "incompatible-new"] {
            assert_eq!(DbStatus::parse(status), DbStatus::Stuck, "{status}");
        }
    }

    #[test]
    fn an_unrecognized_status_is_unknown() {
        assert_eq!(DbStatus::parse("quantum-entangling"), DbStatus::Unknown);
    }
}
