//! Tests of the runbook linter and importer. They are one program, because each further one is linked separately.

mod import;
mod mistakes;
mod runbooks;
mod sarif;
