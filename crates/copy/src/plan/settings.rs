//! The settings of two tables or buckets, compared. With equal contents and other settings, an application fails after
//! the cutover, or its data expires at another time.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// Each setting by its name, in a form that does not depend on the region.
pub type Settings = BTreeMap<String, String>;

/// `None`: that side does not have the setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub setting: String,
    pub source: Option<String>,
    pub target: Option<String>,
}

pub fn differences(source: &Settings, target: &Settings) -> Vec<Difference> {
    let names: BTreeSet<&String> = source.keys().chain(target.keys()).collect();
    let pair = |name: &String| Difference {
        setting: name.clone(),
        source: source.get(name).cloned(),
        target: target.get(name).cloned(),
    };
    names.into_iter().map(pair).filter(|pair| pair.source != pair.target).collect()
}
