//! Tests of the core simulator. They are one program, because each further one is linked separately.

mod failure_modes;
mod idle;
mod lifecycle;
mod noise;
mod planted;
mod scenarios;
mod seeds;
