#!/usr/bin/env bash
# PostgreSQL: pg_rewind reports success and changes nothing if two servers were promoted separately to the same timeline number.
#
# Expected: pg_rewind removes the target's own rows, or fails.
# Happens:  without a shared archive, both promotions choose timeline 2. pg_rewind compares only the numbers, and exits with 0. The
#           target keeps its own row, and lacks the source's.
# Seen:     2026-12-27, PostgreSQL 18.6:
#             pg_rewind: source and target cluster are on the same timeline
#             pg_rewind: no rewind required
#             rows in the target afterwards: b
# Matters:  it follows from a promotion in each of two regions, for example by two Patroni clusters. The "rewound" server is no copy.
# The mesh: compares the WAL itself, and then takes a base backup; for Patroni it refuses
#           (crates/kinds: a_fenced_server_that_somebody_promoted_at_the_same_position_is_copied_and_replaced).
set -euo pipefail

conda=$(command -v micromamba || command -v mamba || command -v conda) || { echo "cannot run: needs micromamba or conda"; exit 2; }
[ "$(id -u)" != 0 ] || { echo "cannot run: PostgreSQL does not start as root"; exit 2; }
dir=$(mktemp -d)
stop() {
  for server in primary a b; do pg_ctl -D "$dir/$server" -m immediate stop >/dev/null 2>&1 || true; done
  rm -rf "$dir"
}
trap stop EXIT
cd "$dir"
export CONDA_PKGS_DIRS="$dir/packages"
"$conda" create --yes --prefix "$dir/env" --override-channels --channel conda-forge postgresql=18.6 >conda.log 2>&1 ||
  { cat conda.log; exit 2; }
export PATH="$dir/env/bin:$PATH" PGUSER=postgres PGDATABASE=postgres PGHOST=127.0.0.1 LC_ALL=C

read -r primary a b < <(python3 -c '
import socket
sockets = [socket.socket() for _ in range(3)]
for s in sockets: s.bind(("127.0.0.1", 0))
print(*(s.getsockname()[1] for s in sockets))')
sql() { psql -XAtq -p "$1" -c "$2"; }
until_is() { # port, question, answer
  for _ in $(seq 300); do
    [ "$(sql "$1" "$2")" != "$3" ] || return 0
    sleep 0.1
  done
  echo "cannot run: '$2' did not become '$3'"
  exit 2
}

initdb -D primary -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "port = $primary" "listen_addresses = '127.0.0.1'" "unix_socket_directories = ''" "fsync = off" "wal_keep_size = 256MB" >>primary/postgresql.conf
pg_ctl -D primary -l primary.log -w start >/dev/null
sql "$primary" "CREATE TABLE orders (origin text)"
for server in a b; do
  pg_basebackup -p "$primary" -D "$server" -R -c fast
  echo "port = ${!server}" >>"$server/postgresql.conf"
  pg_ctl -D "$server" -l "$server.log" -w start >/dev/null
done
until_is "$primary" "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'" 2
pg_ctl -D primary -m fast stop >/dev/null
for server in a b; do
  sql "${!server}" "SELECT pg_promote()" >/dev/null
  sql "${!server}" "INSERT INTO orders VALUES ('$server')"
  sql "${!server}" CHECKPOINT
done
pg_ctl -D b -m fast stop >/dev/null

psql --version
pg_rewind -D b --source-server "port=$a" --write-recovery-conf || { echo "CHANGED: pg_rewind failed"; exit 1; }
pg_ctl -D b -l b.log -o "-p $b" -w start >/dev/null
rows=$(sql "$b" "SELECT string_agg(origin, ' ') FROM orders")
echo "rows in the target afterwards: $rows"
[ "$rows" = b ] || { echo "CHANGED: expected only the target's own row"; exit 1; }
