//! Tests of the providers against stubs, the AWS double and real servers. They are one program, because each further one is linked separately.

mod authority;
mod double;
mod postgres;
mod probe;
mod steer;
mod wire;
