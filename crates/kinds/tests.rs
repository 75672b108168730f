//! Tests of the providers against stubs, the AWS double and real servers. They share one program with the unit tests, because
//! each further one would link all SDKs again.

mod authority;
mod aws;
mod double;
mod postgres;
mod probe;
mod routing;
pub(crate) mod test_jobs;
mod wire;
