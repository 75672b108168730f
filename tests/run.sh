#!/usr/bin/env bash
# All tests. Installs into a Python venv under the target directory (or $MESH_VENV) what the boto3 suite needs, and says so first.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
venv=${MESH_VENV:-$target/venv}
skipped=0
seeds=${MESH_SIM_SEEDS:-10000}
# A release build of the simulator pays off only for more seeds than these.
if [ "$seeds" -gt 2000 ]; then simulator=release; else simulator=debug; fi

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

cargo build --locked --workspace --bins
if ! why=$(unshare --net -- "$target/debug/mesh-wan-port" --check 2>&1); then
  echo "SKIPPED: tests of regions far apart need root, network namespaces and TUN devices: $why"
  skipped=$((skipped + 1))
fi
# Gigabytes that the build has just written would be written out under the first tests, whose meshes wait for fsync.
sync
# The simulations are built meanwhile, in the processor time that the tests leave. Errors show when they are run, further down.
timeout 7200 nice -n 19 bash -c '(cd tests/whole && CARGO_TARGET_DIR="$0/whole" cargo test --locked --no-run)
  [ "$1" = debug ] || cargo build --locked --release -p mesh-sim' "$target" "$simulator" >"$target/simulations.log" 2>&1 &
building=$!
trap 'kill "$building" 2>/dev/null || true' EXIT
if command -v cargo-nextest >/dev/null; then
  cargo nextest run --locked --workspace --no-fail-fast --profile whole --test-threads $((2 * $(nproc)))
else
  # All whole-mesh tests share one process here, and its limit of open files.
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) < 4 ? $(nproc) : 4))} cargo test --locked --workspace --no-fail-fast
fi

if command -v python3 >/dev/null && { [ -x "$venv/bin/python" ] || python3 -m venv "$venv"; }; then
  "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r tests/boto3/requirements.txt
  MESH_DOUBLE="$target/debug/mesh-double" "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/boto3
  # The tables of AWS's facts against the service models that boto3 has.
  "$venv/bin/python" tests/facts.py "$("$venv/bin/python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')"
else
  echo "SKIPPED: the boto3 suite needs python3 with venv (Debian: python3-venv)"
  skipped=$((skipped + 1))
fi
if [ -x "$venv/bin/python" ]; then
  "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r tests/moto/requirements.txt
  MESH_BINARIES="$target/debug" "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/moto
else
  echo "SKIPPED: the suite against moto needs python3 with venv (Debian: python3-venv)"
  skipped=$((skipped + 1))
fi

if [ -x "$venv/bin/python" ]; then
  command -v terraform >/dev/null || { echo 'SKIPPED: the plan of deploy/terraform, and `meshctl terraform` with the real program, need terraform'; skipped=$((skipped + 1)); }
  haproxy || { echo "SKIPPED: the test of the proxy that asks for the lease needs haproxy (Debian: haproxy)"; skipped=$((skipped + 1)); }
  command -v promtool >/dev/null || { echo "SKIPPED: playing the alert rules needs promtool (Debian: prometheus)"; skipped=$((skipped + 1)); }
  command -v chromedriver >/dev/null || { echo "SKIPPED: the web page in a real browser needs Chromium (Debian: chromium-driver)"; skipped=$((skipped + 1)); }
  "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r tests/deploy/requirements.txt
  MESH_BINARIES="$target/debug" "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/deploy
else
  echo "SKIPPED: the checks of deploy/ need python3 with venv (Debian: python3-venv)"
  skipped=$((skipped + 1))
fi

if command -v systemd-analyze >/dev/null; then
  tests/systemd.sh
else
  echo "SKIPPED: the check of the systemd units needs systemd-analyze (Debian: systemd)"
  skipped=$((skipped + 1))
fi

wait "$building" || true
trap - EXIT
# A workspace of its own: docs/simulation.md says why.
(cd tests/whole && CARGO_TARGET_DIR="$target/whole" cargo test --locked)

# Seeds of 30 simulated minutes, most with five regions, as `make simulate SEEDS=10000` plays them.
[ "$simulator" = debug ] || cargo build --locked --release -p mesh-sim
"$target/$simulator/mesh-sim" swarm --seeds "$seeds"

echo "suites skipped: $skipped"
