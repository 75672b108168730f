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

    pub fn text(self, field: &str, given: String) -> Decoded<String> {
        self.text_max(field, given, TEXT_BYTES_MAX)
    }

    pub fn text_max(self, field: &str, given: String, bytes_max: usize) -> Decoded<String> {
        if given.len() > bytes_max {
            return Err(self.refuse(field, format!("has {} bytes, at most {bytes_max} are accepted", given.len())));
        }
        Ok(given)
    }

    pub fn texts(self, field: &str, given: Vec<String>) -> Decoded<Vec<String>> {
        self.len(field, given.len(), LIST_LEN_MAX)?;
        given.into_iter().map(|text| self.text(field, text)).collect()
    }

    pub fn text_set(self, field: &str, given: Vec<String>) -> Decoded<BTreeSet<String>> {
        self.set(field, self.texts(field, given)?)
    }

    pub fn name<T: TryFrom<String, Error = NameError>>(self, field: &str, given: String) -> Decoded<T> {
        T::try_from(given).map_err(|e| self.refuse(field, e.to_string()))
    }

    fn set<T: Ord>(self, field: &str, given: Vec<T>) -> Decoded<BTreeSet<T>> {
        let len = given.len();
        let set: BTreeSet<T> = given.into_iter().collect();
        if set.len() == len { Ok(set) } else { Err(self.refuse(field, "holds a member twice")) }
    }

    pub fn len(self, field: &str, len: usize, len_max: usize) -> Decoded<()> {
        if len > len_max {
            return Err(self.refuse(field, format!("has {len} entries, at most {len_max} are accepted")));
        }
        Ok(())
    }

    pub fn required<T>(self, field: &str, given: Option<T>) -> Decoded<T> {
        given.ok_or_else(|| self.refuse(field, "is missing"))
    }

    pub fn message<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, given: Option<W>) -> Decoded<C> {
        self.nested(field, self.required(field, given)?)
    }

    pub fn nested<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, given: W) -> Decoded<C> {
        C::try_from(given).map_err(|e| e.within(self.0, field))
    }

    pub fn list<W, C: TryFrom<W, Error = DecodeError>>(self, field: &str, given: Vec<W>) -> Decoded<Vec<C>> {
        self.list_max(field, given, LIST_LEN_MAX)
    }

    pub fn list_max<W, C: TryFrom<W, Error = DecodeError>>(
        self,
        field: &str,
        given: Vec<W>,
        len_max: usize,
    ) -> Decoded<Vec<C>> {
        self.len(field, given.len(), len_max)?;
        let member = |(i, message)| self.nested(&format!("{field}[{i}]"), message);
        given.into_iter().enumerate().map(member).collect()
    }

    /// Decodes an enum. Unspecified and unknown numbers are refused.
    pub fn enumeration<W, C>(self, field: &str, given: i32) -> Decoded<C>
    where
        W: TryFrom<i32>,
        C: TryFrom<W, Error = DecodeError>,
    {
        let wire = W::try_from(given).map_err(|_| self.refuse(field, format!("has the unknown value {given}")))?;
        self.nested(field, wire)
    }

    pub fn status(self, field: &str, given: u32) -> Decoded<u16> {
        let wrong = || self.refuse(field, format!("{given} is no HTTP status (100 to 599)"));
        u16::try_from(given).ok().filter(|status| (100..=599).contains(status)).ok_or_else(wrong)
    }
}

pub(crate) fn strings<'a, T: ToString + 'a>(names: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    names.into_iter().map(ToString::to_string).collect()
}
