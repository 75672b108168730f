#!/usr/bin/env bash
# libpq: `target_session_attrs=read-write` does not look for the writer behind one name with two addresses.
#
# Expected: with both regions' servers in one DNS record, libpq passes over the replica and finds the writer, as it passes over an
#           address that refuses the connection, and as it does with two names.
# Happens:  it gives up the whole name at the first server that is a replica. If the name is listed twice, it tries the same
#           address twice. `load_balance_hosts=random` works by chance only.
# Seen:     2026-12-22, PostgreSQL and libpq 18.6, in each of 3 runs (the replica's address comes first):
#             host=db.example.com: failed: session is read-only
#             host=db.example.com,db.example.com: failed: session is read-only
#             host=127.0.0.1,127.0.0.2: 127.0.0.2
#             host=db.example.com, replica stopped: 127.0.0.2
# Matters:  after a failover half of the applications find no writer, depending on the order of the answer, although it serves. psql,
#           psycopg and everything else on libpq are affected. Give each server a name, and list the names: host=db-east,db-west.
# The mesh: docs/reference/postgresql.md says so, under "Limits".
set -euo pipefail

conda=$(command -v micromamba || command -v mamba || command -v conda) || { echo "cannot run: needs micromamba or conda"; exit 2; }
[ "$(id -u)" != 0 ] || { echo "cannot run: PostgreSQL does not start as root"; exit 2; }
dir=$(mktemp -d)
stop() {
  for server in writer replica; do pg_ctl -D "$dir/$server" -m immediate stop >/dev/null 2>&1 || true; done
  rm -rf "$dir"
}
trap stop EXIT
cd "$dir"
export CONDA_PKGS_DIRS="$dir/packages"
"$conda" create --yes --prefix "$dir/env" --override-channels --channel conda-forge postgresql=18.6 nss_wrapper=1.1.16 >conda.log 2>&1 ||
  { cat conda.log; exit 2; }
export PATH="$dir/env/bin:$PATH" PGUSER=postgres PGDATABASE=postgres PGCONNECT_TIMEOUT=10 LC_ALL=C

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
export PGPORT=$port
initdb -D writer -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "port = $port" "listen_addresses = '127.0.0.2'" "unix_socket_directories = ''" "fsync = off" >>writer/postgresql.conf
pg_ctl -D writer -l writer.log -w start >/dev/null
pg_basebackup -h 127.0.0.2 -D replica -R -c fast
echo "listen_addresses = '127.0.0.1'" >>replica/postgresql.conf
pg_ctl -D replica -l replica.log -w start >/dev/null

# The C library reads names from this file, for the programs that are started with it.
printf '%s db.example.com\n' 127.0.0.1 127.0.0.2 >hosts
writer_of() {
  { LD_PRELOAD="$dir/env/lib/libnss_wrapper.so" NSS_WRAPPER_HOSTS="$dir/hosts" \
    psql -XAtc 'SELECT inet_server_addr()' "host=$1 target_session_attrs=read-write" 2>&1 || true; } | sed 's/.* failed/failed/' | tail -1
}
changed=0
show() { # name, expected result, what is different
  local result
  result=$(writer_of "$1")
  echo "host=$1$3: $result"
  [ "$result" = "$2" ] || changed=1
}

psql --version
show db.example.com "failed: session is read-only" ""
show db.example.com,db.example.com "failed: session is read-only" ""
show 127.0.0.1,127.0.0.2 127.0.0.2 ""
pg_ctl -D replica -m immediate stop >/dev/null
show db.example.com 127.0.0.2 ", replica stopped"
[ "$changed" = 0 ] || { echo "CHANGED: see the output in the head of this script"; exit 1; }
