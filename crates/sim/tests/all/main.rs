//! Tests of the core simulator. They are one program, because each further one is linked separately.

mod life;
mod noise;
mod planted;
mod resting;
mod rows;
mod scenarios;
mod seeds;
