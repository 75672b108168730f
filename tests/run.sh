#!/usr/bin/env bash
# All tests. Installs into a Python venv under the target directory (or $MESH_VENV) what the boto3 suite needs, and says so first.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
venv=${MESH_VENV:-$target/venv}
skipped=0

echo "make test uses: cargo, python3 with venv; it installs into $venv: $(cat tests/boto3/requirements.txt tests/moto/requirements.txt tests/deploy/requirements.txt | sort -u | tr '\n' ' ')"

if ! PATH=$PATH:/usr/sbin:/sbin command -v ip >/dev/null && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make test installs iproute2, for the tests of regions far apart"
  apt-get install --yes --quiet iproute2 >/dev/null || echo "iproute2 cannot be installed"
fi

haproxy() { PATH=$PATH:/usr/sbin:/usr/local/sbin command -v haproxy >/dev/null; }
if ! haproxy && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make test installs haproxy, for the test of the proxy that asks for the lease"
  { apt-get install --yes --quiet haproxy || { apt-get update --quiet && apt-get install --yes --quiet haproxy; }; } >/dev/null ||
    echo "haproxy cannot be installed"
fi

if ! command -v promtool >/dev/null && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make test installs prometheus, for promtool's checks of the metrics and the alert rules"
  # RUNLEVEL=1 keeps Debian from starting it.
  { RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends prometheus ||
    { apt-get update --quiet && RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends prometheus; }; } >/dev/null ||
    echo "prometheus cannot be installed"
fi

postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null; }
if ! postgres && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make test installs postgresql (and no cluster of it), for the tests with real servers"
  mkdir -p /etc/postgresql-common/createcluster.d
  echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/mesh-tests.conf
  { apt-get install --yes --quiet postgresql || { apt-get update --quiet && apt-get install --yes --quiet postgresql; }; } >/dev/null ||
    echo "postgresql cannot be installed"
fi
if ! postgres; then
  echo "SKIPPED: the tests with real PostgreSQL servers need it (Debian: postgresql); without root it is not installed"
  skipped=$((skipped + 1))
fi

name_servers() { [ -x /usr/sbin/named ] && [ -x /usr/sbin/knotd ] && [ -x /usr/sbin/pdns_server ] && [ -x /usr/bin/sqlite3 ]; }
if ! name_servers && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "make test installs bind9, knot, pdns-server and sqlite3, for the tests of names on such servers"
  packages="bind9 knot pdns-server pdns-backend-sqlite3 sqlite3"
  # RUNLEVEL=1 keeps Debian from starting them.
  { RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends $packages ||
    { apt-get update --quiet && RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends $packages; }; } >/dev/null ||
    echo "the name servers cannot all be installed"
fi
if ! name_servers; then
  echo "SKIPPED: the tests with real name servers need them (Debian: bind9, knot, pdns-server, pdns-backend-sqlite3, sqlite3)"
  skipped=$((skipped + 1))
fi

# beside NAME COMMAND...: starts the command in the background, with its output in NAME.log. `timeout` is there to pass a signal on
# to all of the command's processes.
declare -A started
beside() {
  timeout 1d "${@:2}" >"$target/$1.log" 2>&1 &
  started[$1]=$!
}
# finish NAME: waits for the command, shows its output, and returns its status.
finish() {
  local status=0
  wait "${started[$1]}" || status=$?
  cat "$target/$1.log"
  [ "$status" = 0 ] || echo "FAILED: $1, with status $status" >&2
  return "$status"
}
trap 'jobs -pr | xargs -r kill 2>/dev/null || true' EXIT
mkdir -p "$target"

# The simulations are built in the processor time that everything else leaves. Errors show when they are run, further down.
beside simulations-build nice -n 19 tests/simulations.sh --no-run

cargo build --locked --workspace --bins
if ! why=$(unshare --net -- "$target/debug/mesh-wan-port" --check 2>&1); then
  echo "SKIPPED: tests of regions far apart need root, network namespaces and TUN devices: $why"
  skipped=$((skipped + 1))
fi
# Gigabytes that the build has just written would be written out under the first tests, whose meshes wait for fsync.
sync
if command -v cargo-nextest >/dev/null; then
  cargo nextest run --locked --workspace --no-fail-fast --profile whole --test-threads $((2 * $(nproc)))
else
  # All whole-mesh tests share one process here, and its limit of open files.
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) < 4 ? $(nproc) : 4))} cargo test --locked --workspace --no-fail-fast
fi

# The Python suites leave much processor time, so they run beside each other and beside the simulations. If those are still being
# built, cargo waits for that build.
beside simulations nice -n 10 tests/simulations.sh

if command -v python3 >/dev/null && { [ -x "$venv/bin/python" ] || python3 -m venv "$venv"; }; then
  for suite in boto3 moto deploy; do
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r "tests/$suite/requirements.txt"
  done
  pytest=(env MESH_BINARIES="$target/debug" MESH_DOUBLE="$target/debug/mesh-double" "$venv/bin/python" -m pytest -q -p no:cacheprovider)
  beside moto "${pytest[@]}" tests/moto

  "${pytest[@]}" tests/boto3
  # The tables of AWS's facts against the service models that boto3 has.
  "$venv/bin/python" tests/facts.py "$("$venv/bin/python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')"

  command -v terraform >/dev/null || { echo 'SKIPPED: the plan of deploy/terraform, and `meshctl terraform` with the real program, need terraform'; skipped=$((skipped + 1)); }
  haproxy || { echo "SKIPPED: the test of the proxy that asks for the lease needs haproxy (Debian: haproxy)"; skipped=$((skipped + 1)); }
  command -v promtool >/dev/null || { echo "SKIPPED: playing the alert rules needs promtool (Debian: prometheus)"; skipped=$((skipped + 1)); }
  command -v chromedriver >/dev/null || { echo "SKIPPED: the web page in a real browser needs Chromium (Debian: chromium-driver)"; skipped=$((skipped + 1)); }
  "${pytest[@]}" tests/deploy
  finish moto
else
  echo "SKIPPED: the boto3 suite, the suite against moto and the checks of deploy/ need python3 with venv (Debian: python3-venv)"
  skipped=$((skipped + 3))
fi

if command -v systemd-analyze >/dev/null; then
  tests/systemd.sh
else
  echo "SKIPPED: the check of the systemd units needs systemd-analyze (Debian: systemd)"
  skipped=$((skipped + 1))
fi

finish simulations

echo "suites skipped: $skipped"
