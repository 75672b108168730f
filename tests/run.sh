#!/usr/bin/env bash
# All tests. tests/install.sh names and installs what they need; Python packages go into the target directory (or $MESH_VENV).
#
# Three things run at the same time: the Rust tests that wait for timers and processes, the Python suites, and, in the processor time
# that those leave, everything that only computes.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
venv=${MESH_VENV:-$target/venv}
source tests/servers.sh
PATH=$PATH:/usr/sbin:/sbin:/usr/local/sbin
# The venv is installed without bytecode. If Python may not cache it, every process compiles boto3 and moto again.
unset PYTHONDONTWRITEBYTECODE
skipped=0
# The names of the logs of failed commands.
failed=()

skip() {
  echo "SKIPPED: $1"
  skipped=$((skipped + ${2:-1}))
}
# background NAME COMMAND...: starts the command in the background, with its output in NAME.log. `timeout` is there to pass a signal on
# to all of the command's processes.
declare -A started
background() {
  timeout 1d "${@:2}" >"$target/$1.log" 2>&1 &
  started[$1]=$!
}
# finish NAME: waits for the command, and shows its output.
finish() {
  local status=0
  wait "${started[$1]}" || status=$?
  cat "$target/$1.log"
  [ "$status" = 0 ] || { echo "FAILED: $1, with status $status" >&2; failed+=("$1"); }
}
# foreground NAME COMMAND...: runs the command, with a copy of its output in NAME.log.
foreground() {
  "${@:2}" 2>&1 | tee "$target/$1.log" || failed+=("$1")
}
trap 'jobs -pr | xargs -r kill 2>/dev/null || true' EXIT
mkdir -p "$target"

timeout --foreground 1h tests/install.sh "$venv" > >(tee "$target/install.log") 2>&1 &
installing=$!
# Errors show when the simulations are run, further down.
background simulations-build nice -n 19 tests/simulations.sh --no-run
cargo build --locked --workspace --bins --tests --examples
wait "$installing" || { echo "FAILED: tests/install.sh" >&2; failed+=(install); }

compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ||
  skip "the tests with real PostgreSQL servers need it (Debian: postgresql); without root it is not installed"
[ -x /usr/sbin/named ] && [ -x /usr/sbin/knotd ] && [ -x /usr/sbin/pdns_server ] && [ -x /usr/bin/sqlite3 ] ||
  skip "the tests with real name servers need them (Debian: bind9, knot, pdns-server, pdns-backend-sqlite3, sqlite3)"
[ -x /usr/sbin/pgbouncer ] || skip "the switchovers through a connection pool need PgBouncer (Debian: pgbouncer)"
[ -x "$MESH_PATRONI_BIN/patroni" ] && [ -x /usr/bin/etcd ] ||
  skip "the test with Patroni needs it in $MESH_PATRONI_BIN, and etcd (Debian: etcd-server)"
[ -x /usr/bin/curl ] || skip "the steps that run curl need it (Debian: curl)"
[ -x "$venv/bin/aws" ] || skip "the migrations and the fixes of meshctl tools check need the AWS command line in $venv"
reason=$(unshare --net -- "$target/debug/mesh-wan-port" --check 2>&1) ||
  skip "tests of regions far apart need root, network namespaces and TUN devices: $reason"

# Gigabytes that the build has just written would be written out under the first tests, whose meshes wait for fsync.
sync

[ "${MESH_WHOLE_SEEDS:-}" != 0 ] || skip "the whole system in one thread (tests/whole), because MESH_WHOLE_SEEDS is 0"
# If the simulations are still being built, cargo waits for that build.
background simulations nice -n 19 tests/simulations.sh

if [ -x "$venv/bin/pytest" ]; then
  command -v terraform >/dev/null || skip 'the plan of deploy/terraform, and `meshctl tools terraform` with the real program, need terraform'
  command -v haproxy >/dev/null || skip "the test of the proxy that asks for the lease needs haproxy (Debian: haproxy)"
  command -v jq >/dev/null || skip "the test of the documented commands for ECS needs jq (Debian: jq)"
  command -v promtool >/dev/null || skip "playing the alert rules needs promtool (Debian: prometheus)"
  command -v chromedriver >/dev/null || skip "the web page in a real browser needs Chromium (Debian: chromium-driver)"
  background python tests/python.sh "$venv" "$target/debug"
else
  skip "the boto3 suite, the suite against moto and the checks of deploy/ need python3 with venv (Debian: python3-venv)" 3
fi

# on_postgres_18 COMMAND...: repeats the tests that depend on the server's version. With --workspace, nothing is rebuilt.
on_postgres_18() {
  if [ -x "$postgres_18_bin/initdb" ]; then
    echo "make test: PostgreSQL 18"
    MESH_POSTGRES_BIN=$postgres_18_bin foreground postgresql-18 "$@" --locked --workspace --lib --no-fail-fast -- \
      tests::postgres::{demotion,round_trips,attached,pgbouncer}::
  else
    skip "the tests on PostgreSQL 18 need it in $postgres_18_bin; it is installed only if micromamba is on the PATH"
  fi
}

if command -v cargo-nextest >/dev/null; then
  # .config/nextest.toml divides the tests between these two profiles.
  background computing nice -n 19 cargo nextest run --locked --workspace --no-fail-fast --profile computing
  foreground waiting cargo nextest run --locked --workspace --no-fail-fast --profile waiting --test-threads $((5 * $(nproc) / 2))
  on_postgres_18 cargo nextest run
  finish computing
else
  # All whole-mesh tests share one process here, and its limit of open files.
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) < 4 ? $(nproc) : 4))} foreground rust cargo test --locked --workspace --no-fail-fast
  on_postgres_18 cargo test
fi

if command -v systemd-analyze >/dev/null; then
  foreground systemd tests/systemd.sh
else
  skip "the check of the systemd units needs systemd-analyze (Debian: systemd)"
fi

[ -z "${started[python]:-}" ] || finish python
finish simulations

# CI may show only the end of the log.
for name in "${failed[@]}"; do
  echo "FAILED: $name. From $target/$name.log:"
  awk -f tests/failures.awk "$target/$name.log"
done
echo "suites skipped: $skipped"
[ "${#failed[@]}" = 0 ] || { echo "make test: some tests failed (${failed[*]}); see above" >&2; exit 1; }
