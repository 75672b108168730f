#!/usr/bin/env bash
# The simulations of `make test`: the whole system in one thread, then MESH_SIM_SEEDS seeds of the core. With --no-run it only builds.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
seeds=${MESH_SIM_SEEDS:-10000}

# A workspace of its own: docs/internals/testing.md explains why.
[ "${MESH_WHOLE_SEEDS:-}" = 0 ] || (cd tests/whole && CARGO_TARGET_DIR="$target/whole" cargo test --locked "$@")

# A release build of the simulator pays off only for more seeds than these. The debug build is that of `make build`.
simulator=debug
if [ "$seeds" -gt 2000 ]; then
  simulator=release
  cargo build --locked --release -p mesh-sim
fi
# Seeds of 30 simulated minutes, most with five regions, as `make simulate SEEDS=10000` plays them.
[ "${1:-}" = --no-run ] || "$target/$simulator/mesh-sim" swarm --seeds "$seeds"
