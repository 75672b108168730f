#!/usr/bin/env bash
# The quick check for contributors: format, layers, clippy, the tests of the crates that decide, and some seeds of both simulators.
# It starts no mesh and needs no server. `make test` runs everything.
set -euo pipefail
cd "$(dirname "$0")/.."
tests/lint.sh --no-clippy
cargo clippy --locked --workspace -- -D warnings
deciding=(-p mesh-model -p mesh-kind-specs -p mesh-core -p mesh-manifest -p mesh-proto -p mesh-sim -p mesh-operator)
cargo test --locked --quiet "${deciding[@]}" --lib
cargo build --locked --quiet "${deciding[@]}" --bins
programs=${CARGO_TARGET_DIR:-target}/debug
"$programs/mesh-sim" swarm --seeds "${SEEDS:-50}"
"$programs/mesh-operator" swarm "${SEQUENCES:-500}"
echo "check: passed"
