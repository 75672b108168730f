#!/usr/bin/env bash
# The suites that are too long for every change. Reports at the end what ran; the first failure ends it.
#   RUNS=200     failovers with random kills of leaders and executors, SERVICES (8) at a time
#   CUTS=60      power cuts of a coordinator's disk (root and qemu-storage-daemon, else skipped)
#   LOG_CUTS=500 power cuts of a coordinator's log while commands of up to 100 KB are written
#   HISTORIES=25 histories of what clients are answered under faults, verified by two checkers (docs/internals/testing.md)
#   CHAOS_ROUNDS=25 rounds of faults between regions far apart: cuts, losses, kills, stops, several at a time (root and TUN devices, else skipped)
#   OPERATOR_SEEDS=100000 sequences of the random operator in simulation
#   SEQUENCES=50 sequences of the random operator on the real programs (root, TUN devices, PostgreSQL and Knot DNS, else skipped)
#   COPY_ITEMS=1000000 items of a table, and a tenth as many objects, copied and migrated while they are written and processes are killed
#   SEEDS=100000 seeds of the core simulator, 80 a second on two cores
#   ROUNDS=3     the whole-mesh suite again and again
#   SEED=…       where the seeds begin; by default the date
set -euo pipefail
cd "$(dirname "$0")/.."
runs=${RUNS:-200} services=${SERVICES:-8} cuts=${CUTS:-60} log_cuts=${LOG_CUTS:-500} histories=${HISTORIES:-25} chaos_rounds=${CHAOS_ROUNDS:-25} sequences=${SEQUENCES:-50} operator_seeds=${OPERATOR_SEEDS:-100000} seeds=${SEEDS:-100000} rounds=${ROUNDS:-3} copy_items=${COPY_ITEMS:-1000000} seed=${SEED:-$(date +%Y%m%d)}
waves=$(((runs + services - 1) / services))
cargo build --locked --workspace --bins
# All whole-mesh tests share one process and its limit of open files.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) < 4 ? $(nproc) : 4))}

if ! compgen -G '/usr/lib*/faketime/libfaketimeMT.so.1' >/dev/null && ! compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null &&
  [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make soak installs libfaketime, for the rows with clocks that are stepped"
  apt-get install --yes --quiet libfaketime >/dev/null || echo "libfaketime cannot be installed"
fi

if ! { command -v promtool && command -v chromedriver; } >/dev/null && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make soak installs prometheus and chromium-driver, for the alert rules and the web page. From then on make test uses them, too"
  # RUNLEVEL=1 asks Debian not to start Prometheus.
  RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends prometheus chromium-driver >/dev/null ||
    echo "prometheus and chromium-driver cannot be installed"
fi

echo "soak: the alert rules in promtool, and the web page in Chromium"
target=$(realpath "${CARGO_TARGET_DIR:-target}")
venv=${MESH_VENV:-$target/venv}
tests/install.sh "$venv"
source tests/servers.sh
MESH_BINARIES="$target/debug" "$venv/bin/python" -m pytest -q -rs -p no:cacheprovider tests/deploy/test_{monitoring,page}.py

echo "soak: OpenTofu and the AWS provider on moto"
export MESH_OPENTOFU=${MESH_OPENTOFU:-$target/opentofu}
if [ ! -e "$MESH_OPENTOFU" ] && command -v micromamba >/dev/null; then
  echo "make soak installs opentofu and terraform-provider-aws from conda-forge into $MESH_OPENTOFU"
  micromamba create -y -p "$MESH_OPENTOFU" -c conda-forge opentofu=1.11 terraform-provider-aws=6 >/dev/null ||
    echo "OpenTofu cannot be installed"
fi
if [ -x "$MESH_OPENTOFU/bin/tofu" ]; then
  MESH_BINARIES="$target/debug" "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/moto/soak_terraform.py
else
  echo "SKIPPED: OpenTofu is not in $MESH_OPENTOFU; it is installed only if micromamba is on the PATH"
fi

echo "soak: deploy/ in checkov, and the units under a real systemd"
tests/checkov.sh
tests/systemd-boot.sh
tests/systemd-postgres.sh

# only FILTER CARGO-OPTIONS...: runs the tests whose names contain FILTER. Cargo passes when there are none; this fails.
only() {
  local filter=$1 listed
  shift
  listed=$(cargo test --locked "$@" -- --list "$filter")
  grep -q ': test$' <<<"$listed" || { echo "soak: no test of \`$*\` matches \`$filter\`" >&2; exit 1; }
  cargo test --locked "$@" -- --nocapture "$filter"
}
suite() { only "$1" -p mesh-suite --test all; }

echo "soak: PostgreSQL, PgBouncer and Patroni, on the installed version and on 18: MESH_SOAK_ROUND_TRIPS=2"
MESH_SOAK_ROUND_TRIPS=2 only tests::postgres:: --workspace --lib
if [ -x "$postgres_18_bin/initdb" ]; then
  MESH_SOAK_ROUND_TRIPS=2 MESH_POSTGRES_BIN=$postgres_18_bin only tests::postgres:: --workspace --lib
else
  echo "SKIPPED: PostgreSQL 18 is not in $postgres_18_bin; it is installed only if micromamba is on the PATH"
fi

echo "soak: $((waves * services)) runs with random kills: MESH_SOAK_SEED=$seed MESH_SOAK_WAVES=$waves MESH_SOAK_SERVICES=$services"
MESH_SOAK_SEED=$seed MESH_SOAK_WAVES=$waves MESH_SOAK_SERVICES=$services suite random_kills::

echo "soak: $cuts power cuts: MESH_SOAK_SEED=$seed MESH_SOAK_CUTS=$cuts MESH_SOAK_COMMITS=400"
MESH_SOAK_SEED=$seed MESH_SOAK_CUTS=$cuts MESH_SOAK_COMMITS=400 suite power_cut::

echo "soak: $log_cuts power cuts of a log: MESH_TEST_SEED=$seed MESH_SOAK_LOG_CUTS=$log_cuts"
MESH_TEST_SEED=$seed MESH_SOAK_LOG_CUTS=$log_cuts only raft_store::power:: -p mesh-coordinator --test all

echo "soak: $histories histories: MESH_SOAK_SEED=$seed MESH_SOAK_HISTORIES=$histories"
MESH_SOAK_SEED=$seed MESH_SOAK_HISTORIES=$histories suite histories::

echo "soak: $chaos_rounds chaos rounds: MESH_SOAK_SEED=$seed MESH_SOAK_CHAOS_ROUNDS=$chaos_rounds"
MESH_SOAK_SEED=$seed MESH_SOAK_CHAOS_ROUNDS=$chaos_rounds suite random_faults::

echo "soak: $sequences sequences of the random operator on the real programs: MESH_SOAK_SEED=$seed MESH_SOAK_SEQUENCES=$sequences MESH_SOAK_ACTIONS=16"
MESH_SOAK_SEED=$seed MESH_SOAK_SEQUENCES=$sequences MESH_SOAK_ACTIONS=16 MESH_SHRINK_REPLAYS=12 suite random_operator::random

echo "soak: a copy of $copy_items items: MESH_SOAK_SEED=$seed COPY_ITEMS=$copy_items"
MESH_SOAK_SEED=$seed COPY_ITEMS=$copy_items suite copies::a_table_and_a_bucket_arrive_intact

echo "soak: a migration of $copy_items items and its rollback: MESH_SOAK_SEED=$seed COPY_ITEMS=$copy_items"
MESH_SOAK_SEED=$seed COPY_ITEMS=$copy_items suite migrations::no_acknowledged_write

echo "soak: the rows of docs/concepts/failure-model.md: MESH_SOAK_ROWS=all"
MESH_SOAK_ROWS=all suite partitions::
MESH_SOAK_ROWS=all suite losses::

echo "soak: all pairs of faults of the runbook's plan: MESH_EXHAUSTIVE=pairs"
MESH_EXHAUSTIVE=pairs only pairs -p mesh-models --test exhaustive

echo "soak: every planted bug is found: MESH_SOAK_PLANTED=all"
MESH_SOAK_PLANTED=all only planted:: --release -p mesh-sim --test all

echo "soak: $seeds seeds of the core simulator, a tenth as many with cluster lifecycle events, and 500 with and without idle skipping: MESH_SOAK_RESTING=500"
cargo build --locked --release -p mesh-sim
"${CARGO_TARGET_DIR:-target}/release/mesh-sim" swarm --seeds "$seeds"
"${CARGO_TARGET_DIR:-target}/release/mesh-sim" swarm --seeds "$(((seeds + 9) / 10))" --lifecycle
MESH_SOAK_RESTING=500 only idle:: --release -p mesh-sim --test all

echo "soak: $operator_seeds sequences of the random operator in simulation"
cargo run --locked --release -p mesh-operator -- swarm "$operator_seeds"

echo "soak: 1,000 whole-system seeds: MESH_WHOLE_SEEDS=1000"
(cd tests/whole && MESH_WHOLE_SEEDS=1000 CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-../../target}/whole" cargo test --locked)

for round in $(seq 1 "$rounds"); do
  echo "soak: round $round of $rounds of the whole-mesh suite"
  cargo test --locked -p mesh-suite --no-fail-fast
done
echo "soak: $((waves * services)) runs with random kills, $cuts power cuts, $log_cuts of a log, $histories histories, $chaos_rounds chaos rounds, $sequences sequences on the real programs, a copy and a migration of $copy_items items, the rows of the failure model, $seeds seeds of the core, $operator_seeds sequences in simulation, $rounds rounds of the suite: all passed"
