//! Two-person decisions need two persons with keys.

use std::collections::BTreeSet;

use mesh_core::auth::APPROVALS_NEEDED;
use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::ids::KeyId;
use mesh_core::state::EnrolledKey;

pub fn keys(keys: &[(KeyId, EnrolledKey)]) -> Diagnostic {
    let owners: BTreeSet<&str> = keys.iter().map(|(_, key)| key.owner.as_str()).collect();
    let remediation = "meshctl admin key generate --name NAME --owner PERSON --file FILE, then as an admin: meshctl admin \
                key enroll FILE.pub";
    match owners.len() {
        n if n >= APPROVALS_NEEDED => Diagnostic::ok(
            "approval keys",
            format!("enrolled for {}", owners.into_iter().collect::<Vec<_>>().join(", ")),
        ),
        0 => Diagnostic::problem(
            "approval keys",
            "none is enrolled: if a failover needs a data-loss approval, nobody can give it",
            remediation,
        ),
        _ => Diagnostic::problem(
            "approval keys",
            format!(
                "only {} has one, but some decisions need two people",
                owners.into_iter().collect::<Vec<_>>().join(", ")
            ),
            remediation,
        ),
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;
    use mesh_core::model::time::Timestamp;

    use super::*;

    fn level_for(owners: &[&str]) -> DiagnosticLevel {
        let key = |(n, owner): (usize, &&str)| {
            let key = EnrolledKey {
                owner: (*owner).to_owned(),
                public_key: vec![0; 32],
                enrolled_by: String::new(),
                enrolled_at: Timestamp::from_millis(0),
            };
            (KeyId::new(format!("key-{n}")).expect("a name"), key)
        };
        keys(&owners.iter().enumerate().map(key).collect::<Vec<_>>()).level
    }

    #[test]
    fn two_keys_of_one_person_are_not_two_persons() {
        assert_eq!(level_for(&[]), DiagnosticLevel::Problem);
        assert_eq!(level_for(&["ann", "ann"]), DiagnosticLevel::Problem);
        assert_eq!(level_for(&["ann", "bob"]), DiagnosticLevel::Ok);
    }
}
