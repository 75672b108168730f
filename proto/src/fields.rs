//! Decoding of single fields, for conversions that are written by hand. Every helper names the message and the field
//! that it refuses.

use std::collections::BTreeSet;

use mesh_core::model::ids::NameError;

use crate::bounds::{LIST_LEN_MAX, TEXT_BYTES_MAX};
use crate::error::DecodeError;
pub(crate) use crate::error::Decoded;

/// The message that is being decoded.
#[derive(Clone, Copy)]
pub(crate) struct Fields(pub &'static str);

impl Fields {
    pub fn refuse(self, field: &str, reason: impl Into<String>) -> DecodeError {
        DecodeError::new(self.0, field, reason)
    }

    pub fn text(self, field: &str, value: String) -> Decoded<String> {
        self.text_max(field, value, TEXT_BYTES_MAX)
    }

    pub fn text_max(self, field: &str, value: String, bytes_max: usize) -> Decoded<String> {
        if value.len() > bytes_max {
            return Err(self.refuse(field, format!("has {} bytes, at most {bytes_max} are accepted", value.len())));
        }
        Ok(value)
    }

    pub fn texts(self, field: &str, value: Vec<String>) -> Decoded<Vec<String>> {
        self.len(field, value.len(), LIST_LEN_MAX)?;
        value.into_iter().map(|text| self.text(field, text)).collect()
    }

    pub fn text_set(self, field: &str, value: Vec<String>) -> Decoded<BTreeSet<String>> {
        self.set(field, self.texts(field, value)?)
    }

    pub fn name<T: TryFrom<String, Error = NameError>>(self, field: &str, value: String) -> Decoded<T> {
        T::try_from(value).map_err(|e| self.refuse(field, e.to_string()))
    }

    fn set<T: Ord>(self, field: &str, value: Vec<T>) -> Decoded<BTreeSet<T>> {
        let len = value.len();
        let set: BTreeSet<T> = value.into_iter().collect();
        if set.len() == len { Ok(set) } else { Err(self.refuse(field, "holds a member twice")) }
    }

    pub fn len(self, field: &str, len: usize, len_max: usize) -> Decoded<()> {
        if len > len_max {
            return Err(self.refuse(field, format!("has {len} entries, at most {len_max} are accepted")));
        }
        Ok(())
    }

    pub fn required<T>(self, field: &str, value: Option<T>) -> Decoded<T> {
        value.ok_or_else(|| self.refuse(field, "is missing"))
    }

    pub fn message<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, value: Option<W>) -> Decoded<C> {
        self.nested(field, self.required(field, value)?)
    }

    pub fn nested<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, value: W) -> Decoded<C> {
        C::try_from(value).map_err(|e| e.within(self.0, field))
    }

    pub fn list<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, value: Vec<W>) -> Decoded<Vec<C>> {
        self.list_max(field, value, LIST_LEN_MAX)
    }

    pub fn list_max<W, C: TryFrom<W, Error = DecodeError>>(
        self,
        field: &str,
        value: Vec<W>,
        len_max: usize,
    ) -> Decoded<Vec<C>> {
        self.len(field, value.len(), len_max)?;
        let member = |(i, message)| self.nested(&format!("{field}[{i}]"), message);
        value.into_iter().enumerate().map(member).collect()
    }

    /// Decodes an enum. Unspecified and unknown numbers are refused.
    pub fn enumeration<W, C>(self, field: &str, value: i32) -> Decoded<C>
    where
        W: TryFrom<i32>,
        C: TryFrom<W, Error = DecodeError>,
    {
        let wire = W::try_from(value).map_err(|_| self.refuse(field, format!("has the unknown value {value}")))?;
        self.nested(field, wire)
    }

    pub fn status(self, field: &str, value: u32) -> Decoded<u16> {
        let invalid = || self.refuse(field, format!("{value} is no HTTP status (100 to 599)"));
        u16::try_from(value).ok().filter(|status| (100..=599).contains(status)).ok_or_else(invalid)
    }
}

pub(crate) fn strings<'a, T: ToString + 'a>(names: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    names.into_iter().map(ToString::to_string).collect()
}
