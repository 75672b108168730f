//! Stores the previous limits in a stage variable, so that a later run can restore what an earlier fence changed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mesh_core::model::problem::Problem;
use serde::{Deserialize, Serialize};

use super::client::ThrottleLimits;

/// Name of the variable. Letters, digits and underscores are allowed in it.
pub(super) const SAVED_LIMITS_VARIABLE: &str = "mesh_fence";
/// Longest value that is written.
const VALUE_BYTES_MAX: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedLimits {
    /// The generation of the run that fenced the stage.
    #[serde(rename = "g")]
    pub generation: u64,
    /// The previous default limits; `None` if the stage already blocked requests.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub default: Option<ThrottleLimits>,
    /// The previous limits of routes that had their own settings and accepted requests.
    #[serde(rename = "r", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<String, ThrottleLimits>,
}

impl SavedLimits {
    pub(super) fn decode(text: &str) -> Result<Self, Problem> {
        let invalid = || {
            Problem::new(
                format!("the stage variable {SAVED_LIMITS_VARIABLE} was not written by the mesh"),
                "find out who set it, then remove it",
            )
        };
        let json = URL_SAFE_NO_PAD.decode(text).map_err(|_| invalid())?;
        serde_json::from_slice(&json).map_err(|_| invalid())
    }

    /// Encodes the saved limits using only the characters allowed in a variable's value.
    pub(super) fn encode(&self) -> Result<String, Problem> {
        let json = serde_json::to_vec(self).map_err(|error| format!("cannot serialize the limits: {error}"))?;
        let text = URL_SAFE_NO_PAD.encode(json);
        match text.len() <= VALUE_BYTES_MAX {
            true => Ok(text),
            false => Err(Problem::new(
                format!("{} routes have their own settings, more than a stage variable can store", self.routes.len()),
                "fence it with a `hook`",
            )),
        }
    }
}
