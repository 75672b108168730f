//! The settings of a region that is a Patroni cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PostgresInstance, Tls, is_file_name, is_loopback};
use crate::problems::{ITEMS_MAX, Problems, check_text};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Patroni {
    /// The hosts of all members besides `host`. They use the same ports.
    #[serde(default)]
    pub other_members: Vec<String>,
    /// The port of Patroni's REST API.
    #[schemars(range(min = 1, max = 65_535), extend("default" = 8008))]
    pub port: u16,
    /// File with `USER:PASSWORD` for the API, in the agents' `credentials_dir`.
    pub auth_file: Option<String>,
    /// Use HTTPS. Required if a password is sent to another host.
    #[serde(rename = "tls", default, serialize_with = "Tls::wrap", deserialize_with = "Tls::ca_file")]
    #[schemars(with = "Option<Tls>")]
    pub ca_file: Option<String>,
}

impl Patroni {
    /// `path` is that of the instance.
    pub(super) fn check(&self, instance: &PostgresInstance, path: &str, problems: &mut Problems) {
        problems.require(instance.demotes(), &format!("{path}.fence"), "Patroni would undo this fence", "omit `fence`");
        let members = format!("{path}.patroni.other-members");
        problems.require(self.other_members.len() <= ITEMS_MAX, &members, "too many", format!("at most {ITEMS_MAX}"));
        self.other_members.iter().for_each(|host| check_text(host, &members, problems));
        for (key, name) in [("auth-file", &self.auth_file), ("tls.ca-file", &self.ca_file)] {
            let is_valid = name.as_deref().is_none_or(is_file_name);
            problems.require(
                is_valid,
                &format!("{path}.patroni.{key}"),
                "is not a file name",
                "use the file name alone",
            );
        }
        let is_local = instance.members().iter().all(|member| is_loopback(&member.host));
        problems.require(
            self.auth_file.is_none() || self.ca_file.is_some() || is_local,
            &format!("{path}.patroni.tls"),
            "a password would be sent over an unverified connection",
            "specify the CA certificates under `tls: {ca-file: …}`",
        );
    }
}
