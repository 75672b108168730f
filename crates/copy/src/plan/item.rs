//! Items of DynamoDB. Unlike the SDK's types, they keep attributes and sets sorted, so equal items compare equal and
//! have the same text. That text is DynamoDB's JSON, in which keys are shown and saved.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use aws_smithy_types::base64;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The punctuation and the type of one value in JSON.
const OVERHEAD_BYTES: usize = 10;

pub type Digest = [u8; 16];

/// An item, or the key of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item(pub BTreeMap<String, Attribute>);

/// Numbers stay text: they have up to 38 digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Attribute {
    S(String),
    N(String),
    B(Binary),
    Bool(bool),
    Null(bool),
    Ss(BTreeSet<String>),
    Ns(BTreeSet<String>),
    Bs(BTreeSet<Binary>),
    L(Vec<Attribute>),
    M(Item),
}

/// In JSON it is Base64.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Binary(pub Vec<u8>);

pub fn digest(bytes: &[u8]) -> Digest {
    let hash: [u8; 32] = Sha256::digest(bytes).into();
    hash.first_chunk().copied().unwrap_or_default()
}

impl Item {
    /// The attributes with these names.
    pub fn key(&self, names: &[String]) -> Self {
        Self(names.iter().filter_map(|name| Some((name.clone(), self.0.get(name)?.clone()))).collect())
    }

    pub fn digest(&self) -> Digest {
        digest(self.to_string().as_bytes())
    }

    /// An estimate, somewhat above what DynamoDB counts.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| name.len() + value.bytes()).sum()
    }
}

impl Attribute {
    fn bytes(&self) -> usize {
        let content = match self {
            Self::S(text) | Self::N(text) => text.len(),
            Self::B(binary) => binary.0.len(),
            Self::Bool(_) | Self::Null(_) => 1,
            Self::Ss(set) | Self::Ns(set) => set.iter().map(|text| OVERHEAD_BYTES + text.len()).sum(),
            Self::Bs(set) => set.iter().map(|binary| OVERHEAD_BYTES + binary.0.len()).sum(),
            Self::L(list) => list.iter().map(Self::bytes).sum(),
            Self::M(map) => map.bytes(),
        };
        OVERHEAD_BYTES + content
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl From<Binary> for String {
    fn from(binary: Binary) -> Self {
        base64::encode(binary.0)
    }
}

impl TryFrom<String> for Binary {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        base64::decode(text).map(Self)
    }
}

/// An item from a literal in DynamoDB's JSON.
#[cfg(test)]
macro_rules! item {
    ($($json:tt)+) => {
        serde_json::from_value::<$crate::plan::item::Item>(serde_json::json!($($json)+)).expect("an item")
    };
}
#[cfg(test)]
pub(crate) use item;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_attributes_and_of_sets_is_ignored_and_that_of_lists_is_not() {
        let left = item!({"a": {"SS": ["x", "y"]}, "b": {"M": {"c": {"N": "1"}, "d": {"BOOL": true}}}});
        let same = item!({"b": {"M": {"d": {"BOOL": true}, "c": {"N": "1"}}}, "a": {"SS": ["y", "x"]}});
        assert_eq!((&left, left.digest()), (&same, same.digest()));
        assert_ne!(item!({"a": {"L": [{"S": "x"}, {"S": "y"}]}}), item!({"a": {"L": [{"S": "y"}, {"S": "x"}]}}));
    }

    #[test]
    fn similar_values_are_distinguished() {
        let similar = [
            item!({"a": {"S": "1"}}),
            item!({"a": {"N": "1"}}),
            item!({"a": {"SS": ["1"]}}),
            item!({"a": {"L": [{"S": "1"}]}}),
            item!({"a": {"M": {"S": {"S": "1"}}}}),
            item!({"a": {"S": "1"}, "b": {"NULL": true}}),
            item!({"ab": {"S": "1"}}),
        ];
        for (at, left) in similar.iter().enumerate() {
            for right in similar.iter().skip(at + 1) {
                assert_ne!(left, right);
                assert_ne!(left.digest(), right.digest());
            }
        }
    }

    /// Saved progress identifies an item by this text.
    #[test]
    fn the_text_of_a_key_is_dynamodbs_json_sorted_by_name() {
        let key = Item(BTreeMap::from([
            ("pk".to_owned(), Attribute::B(Binary(vec![0, 255]))),
            ("at".to_owned(), Attribute::N("1.5".to_owned())),
        ]));
        assert_eq!(key.to_string(), r#"{"at":{"N":"1.5"},"pk":{"B":"AP8="}}"#);
    }
}
