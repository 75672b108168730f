#!/usr/bin/env bash
# Installs what `make test` needs, and names it first: Debian packages if run as root, and Python packages into the venv VENV.
# Patroni and PostgreSQL 18 go into the directory that tests/servers.sh names.
# usage: tests/install.sh VENV
set -euo pipefail
cd "$(dirname "$0")/.."
venv=$1
source tests/servers.sh
PATH=$PATH:/usr/sbin:/sbin:/usr/local/sbin
requirements=(tests/{boto3,moto,deploy}/requirements.txt)

echo "make test uses: cargo, python3 with venv; it installs into $venv: $(sort -u "${requirements[@]}" | tr '\n' ' ')"

missing=()
# need PROGRAM PACKAGES PURPOSE
need() {
  command -v "$1" >/dev/null || compgen -G "$1" >/dev/null || {
    echo "make test installs $2, for $3"
    missing+=("$2")
  }
}
# RUNLEVEL=1 keeps Debian from starting a server.
install() { RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends "$@" >/dev/null; }

if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  need /usr/bin/curl curl "the steps that run it"
  need ip iproute2 "the tests of regions far apart"
  need haproxy haproxy "the test of the proxy that asks for the lease"
  need jq jq "the test of the documented commands for ECS"
  need promtool prometheus "promtool's checks of the metrics and the alert rules"
  need '/usr/lib/postgresql/*/bin/initdb' postgresql "the tests with real servers (it creates no cluster), and the steps that run psql"
  need /usr/sbin/pgbouncer pgbouncer "the switchovers through a connection pool"
  need /usr/bin/etcd etcd-server "the test with Patroni"
  need named bind9 "the tests with real name servers"
  need knotd knot "the tests with real name servers"
  need pdns_server "pdns-server pdns-backend-sqlite3" "the tests with real name servers"
  need /usr/bin/sqlite3 sqlite3 "the zones of PowerDNS"
  if [[ " ${missing[*]} " = *" postgresql "* ]]; then
    mkdir -p /etc/postgresql-common/createcluster.d
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/mesh-tests.conf
  fi
  # One at a time, so that a package that fails does not keep the others out.
  for packages in "${missing[@]}"; do
    read -ra names <<<"$packages"
    install "${names[@]}" || { apt-get update --quiet >/dev/null && install "${names[@]}"; } || echo "$packages cannot be installed"
  done
fi

if command -v python3 >/dev/null && { [ -x "$venv/bin/pip" ] || python3 -m venv "$venv"; }; then
  # Only a small part of these packages is ever imported.
  "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile "${requirements[@]/#/--requirement=}"
fi

# The user postgres must be able to run these two. If one cannot be installed, tests/run.sh counts a skip.
umask 022
if [ ! -x "$MESH_PATRONI_BIN/patroni" ]; then
  patroni='patroni[etcd3,psycopg3]==4.1.5'
  echo "make test installs $patroni into $servers/patroni, for the test with Patroni"
  # The python3 on the PATH may be in a private home directory.
  { /usr/bin/python3 -m venv --without-pip "$servers/patroni" &&
    "$venv/bin/python" -m pip --python "$servers/patroni/bin/python" install --quiet --disable-pip-version-check "$patroni"; } ||
    echo "Patroni cannot be installed"
fi
if [ ! -x "$postgres_18_bin/initdb" ] && command -v micromamba >/dev/null; then
  echo "make test installs postgresql=18 from conda-forge into $servers/postgresql-18, for the tests on a second version"
  { micromamba create -y -p "$servers/postgresql-18" -c conda-forge postgresql=18 >/dev/null && chmod -R a+rX "$servers/postgresql-18"; } ||
    { echo "PostgreSQL 18 cannot be installed"; rm -rf "$servers/postgresql-18"; }
fi
