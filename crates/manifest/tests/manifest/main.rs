//! Manifests as text: examples, refusals with their places, the schema, hostile input.
#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]
#![allow(clippy::panic, clippy::indexing_slicing, reason = "a helper that cannot go on fails its test")]

mod examples;
mod hostile;
mod manual;
mod postgres;
mod probes;
mod refusals;
mod schema;
mod support;
