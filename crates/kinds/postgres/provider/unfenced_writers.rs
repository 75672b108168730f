//! Writers on a primary that the `connection-limit` fence does not stop. What they write after the fence never reaches the new primary.

use std::collections::BTreeSet;

use mesh_core::model::problem::Problem;
use serde::Deserialize;

/// At most 16 names of each kind are read.
pub(super) const UNFENCED_WRITERS_SQL: &str = "json_build_object(
  'superusers', (SELECT coalesce(json_agg(rolname), '[]') FROM (SELECT DISTINCT rolname FROM pg_stat_activity
    JOIN pg_roles ON oid = usesysid WHERE backend_type = 'client backend' AND rolsuper AND rolname <> current_user
    LIMIT 16) AS roles),
  'subscriptions', (SELECT coalesce(json_agg(subname), '[]') FROM (SELECT subname FROM pg_subscription
    WHERE subenabled LIMIT 16) AS enabled))";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct UnfencedWriters {
    /// Superusers with a session, except the mesh's own.
    superusers: BTreeSet<String>,
    /// Enabled logical subscriptions.
    subscriptions: BTreeSet<String>,
}

impl UnfencedWriters {
    pub(super) fn warnings(&self) -> Vec<Problem> {
        let superusers = join_names(&self.superusers).map(|names| {
            Problem::new(
                format!(
                    "superusers are connected to the primary ({names}), and the fence does not stop their writes, so \
                     the loss of a move is unknown"
                ),
                "use `fence: demote`, or let applications log in with an ordinary role",
            )
        });
        self.subscription_problem().into_iter().chain(superusers).collect()
    }

    fn subscription_problem(&self) -> Option<Problem> {
        join_names(&self.subscriptions).map(|names| {
            Problem::new(
                format!(
                    "the primary has enabled subscriptions ({names}), which go on consuming their publisher's changes \
                     behind the fence, so the new primary would never get those rows"
                ),
                "run ALTER SUBSCRIPTION NAME DISABLE before a switchover, and ENABLE on the new primary \
                 afterwards",
            )
        })
    }
}

fn join_names(names: &BTreeSet<String>) -> Option<String> {
    (!names.is_empty()).then(|| names.iter().map(String::as_str).collect::<Vec<_>>().join(", "))
}
