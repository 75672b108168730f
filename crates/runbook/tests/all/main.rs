//! Tests of the runbook linter. They are one program, because each further one is linked separately.

mod mistakes;
mod runbooks;
mod sarif;
mod scripts;
mod situations;
