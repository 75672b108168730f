//! How keys of a manifest are declared. The reader, the JSON Schema, `meshctl explain` and the tables of the documentation
//! all come from these declarations.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::ids::RegionId;

/// The type of a key's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Text,
    /// A name by the rules of [`crate::model::ids`].
    Name,
    Integer {
        min: u32,
        max: u32,
    },
    Boolean,
    /// `99%`.
    Percent,
    /// `5`, `0.05`: at most six digits behind the point.
    Decimal,
    /// `500ms`, `30s`, `15m`, `1h30m`.
    Duration,
    /// The same, without a fraction of a second.
    Seconds,
    /// `mon-fri 08:00-18:00`.
    Window,
    /// `lag(database) < 5s`.
    Rule,
    Word(&'static Words),
    List(&'static Kind),
    /// By name.
    Names(&'static Kind),
    /// By region.
    Regions(&'static Kind),
    Record(&'static Record),
}

/// A choice of words.
#[derive(Debug)]
pub struct Words {
    pub accepted: &'static [&'static str],
    /// The word that `false` stands for: YAML 1.1 writers turn `off` into it.
    pub when_false: Option<&'static str>,
    /// Known words that are refused, and why.
    pub refused: &'static [(&'static str, &'static str)],
}

#[derive(Clone, Copy, Debug)]
pub struct Record {
    pub fields: &'static [Field],
    /// Keys of which exactly one is needed.
    pub one_of: &'static [&'static str],
    /// Keys that exclude each other.
    pub at_most_one: &'static [&'static str],
    /// The first key needs the second.
    pub needs: &'static [(&'static str, &'static str)],
}

#[derive(Clone, Copy, Debug)]
pub struct Field {
    pub key: &'static str,
    pub kind: Kind,
    pub presence: Presence,
    pub doc: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub enum Presence {
    Required,
    Optional,
    /// The value that is used if the key is absent, as it would be written.
    Default(&'static str),
}

pub const fn required(key: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { key, kind, presence: Presence::Required, doc }
}

pub const fn optional(key: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { key, kind, presence: Presence::Optional, doc }
}

pub const fn default(key: &'static str, kind: Kind, value: &'static str, doc: &'static str) -> Field {
    Field { key, kind, presence: Presence::Default(value), doc }
}

pub const fn record(fields: &'static [Field]) -> Record {
    Record { fields, one_of: &[], at_most_one: &[], needs: &[] }
}

pub const fn words(accepted: &'static [&'static str]) -> Words {
    Words { accepted, when_false: None, refused: &[] }
}

/// Two lists in one, for a table whose rows come from two places. `N` is the sum of their lengths, or it does not compile.
pub const fn joined<T: Copy, const N: usize>(filler: T, first: &[T], second: &[T]) -> [T; N] {
    let mut all = [filler; N];
    let (head, tail) = all.split_at_mut(first.len());
    head.copy_from_slice(first);
    tail.copy_from_slice(second);
    all
}

impl Record {
    pub fn field(&self, key: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.key == key)
    }
}

/// The value of a key of a [`crate::kinds`] module, as the manifest, the wire and a draft have it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Written {
    Text(String),
    Number(u32),
    Texts(BTreeSet<String>),
    ByRegion(BTreeMap<RegionId, Written>),
    /// The keys of a record, or values by names that the manifest chooses.
    ByName(BTreeMap<String, Written>),
}

/// A Rust type that can be the value of a key of a [`crate::kinds`] module.
pub trait Key: Sized {
    const KIND: Kind;

    fn read(written: &Written) -> Option<Self>;
    fn write(&self) -> Written;

    /// A default, as the declaration has it.
    fn parse(_: &str) -> Option<Self> {
        None
    }
}

/// The type of a key in a record: a [`Key`], or a type that lets the manifest leave the key out.
pub trait Member: Sized {
    const FIELD_KIND: Kind;
    const PRESENCE: Presence;

    /// `default`: as the declaration has it. Returns `None` if the value does not fit, or is missing and required.
    fn read_member(written: Option<&Written>, default: Option<&str>) -> Option<Self>;
    /// Returns `None` if the key is left out.
    fn write_member(&self) -> Option<Written>;
}

impl<T: Key> Member for T {
    const FIELD_KIND: Kind = T::KIND;
    const PRESENCE: Presence = Presence::Required;

    fn read_member(written: Option<&Written>, default: Option<&str>) -> Option<Self> {
        written.map_or_else(|| T::parse(default?), T::read)
    }

    fn write_member(&self) -> Option<Written> {
        Some(self.write())
    }
}

impl<T: Key> Member for Option<T> {
    const FIELD_KIND: Kind = T::KIND;
    const PRESENCE: Presence = Presence::Optional;

    fn read_member(written: Option<&Written>, _: Option<&str>) -> Option<Self> {
        written.map_or(Some(None), |written| T::read(written).map(Some))
    }

    fn write_member(&self) -> Option<Written> {
        self.as_ref().map(T::write)
    }
}

/// Counts by name. Without the key there are none.
impl Member for BTreeMap<String, u32> {
    const FIELD_KIND: Kind = Kind::Names(&u32::KIND);
    const PRESENCE: Presence = Presence::Optional;

    fn read_member(written: Option<&Written>, _: Option<&str>) -> Option<Self> {
        let Some(written) = written else { return Some(Self::new()) };
        let Written::ByName(counts) = written else { return None };
        counts.iter().map(|(name, count)| Some((name.clone(), u32::read(count)?))).collect()
    }

    fn write_member(&self) -> Option<Written> {
        let counts = self.iter().map(|(name, count)| (name.clone(), count.write()));
        (!self.is_empty()).then(|| Written::ByName(counts.collect()))
    }
}

impl Key for String {
    const KIND: Kind = Kind::Text;

    fn read(written: &Written) -> Option<Self> {
        if let Written::Text(text) = written { Some(text.clone()) } else { None }
    }

    fn write(&self) -> Written {
        Written::Text(self.clone())
    }

    fn parse(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
}

impl Key for u32 {
    const KIND: Kind = Kind::Integer { min: 0, max: 100_000 };

    fn read(written: &Written) -> Option<Self> {
        if let Written::Number(number) = written { Some(*number) } else { None }
    }

    fn write(&self) -> Written {
        Written::Number(*self)
    }

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

/// 1 to 100, written `80%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Percent(pub u32);

impl Key for Percent {
    const KIND: Kind = Kind::Percent;

    fn read(written: &Written) -> Option<Self> {
        u32::read(written).map(Self)
    }

    fn write(&self) -> Written {
        Written::Number(self.0)
    }

    fn parse(text: &str) -> Option<Self> {
        text.strip_suffix('%')?.parse().ok().map(Self)
    }
}

impl Key for BTreeSet<String> {
    const KIND: Kind = Kind::List(&Kind::Text);

    fn read(written: &Written) -> Option<Self> {
        if let Written::Texts(texts) = written { Some(texts.clone()) } else { None }
    }

    fn write(&self) -> Written {
        Written::Texts(self.clone())
    }
}

impl Key for BTreeSet<RegionId> {
    const KIND: Kind = Kind::List(&Kind::Name);

    fn read(written: &Written) -> Option<Self> {
        let Written::Texts(texts) = written else { return None };
        texts.iter().map(|text| RegionId::new(text.as_str()).ok()).collect()
    }

    fn write(&self) -> Written {
        Written::Texts(self.iter().map(ToString::to_string).collect())
    }
}

impl<T: Key> Key for BTreeMap<RegionId, T> {
    const KIND: Kind = Kind::Regions(&T::KIND);

    fn read(written: &Written) -> Option<Self> {
        let Written::ByRegion(regions) = written else { return None };
        regions.iter().map(|(region, value)| Some((region.clone(), T::read(value)?))).collect()
    }

    fn write(&self) -> Written {
        Written::ByRegion(self.iter().map(|(region, value)| (region.clone(), value.write())).collect())
    }
}
