#!/usr/bin/env bash
# PostgreSQL: a standby that has followed a promotion reports the old timeline again as soon as its new primary is lost.
#
# Expected: a standby that has replayed rows of timeline 2 reports that timeline in pg_control_recovery() or pg_stat_wal_receiver.
# Happens:  the control file changes only when a page is written or at a restartpoint, and pg_stat_wal_receiver has the timeline only
#           while a receiver is connected. In an ordinary session, the names of the WAL segments still show it.
# Seen:     2026-12-27, PostgreSQL 18.6:
#             rows of timeline 2: 1, checkpoint: 1, minimum recovery point: 1, receiver: none, newest segment: 2
# Matters:  a tool that compares timelines takes an up-to-date standby for one that missed the last promotion, just when it is needed.
# The mesh: also reads the names of the segments (crates/kinds: the tests in postgres::round_trips).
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
sql "$a" "SELECT pg_promote()" >/dev/null
sql "$b" "ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port=$a user=postgres'"
sql "$b" "SELECT pg_reload_conf()" >/dev/null
sql "$a" "INSERT INTO orders VALUES ('a')"
until_is "$b" "SELECT count(*) FROM orders" 1
pg_ctl -D a -m immediate stop >/dev/null
until_is "$b" "SELECT count(*) FROM pg_stat_wal_receiver" 0

seen=$(sql "$b" "SELECT format('rows of timeline 2: %s, checkpoint: %s, minimum recovery point: %s, receiver: %s, newest segment: %s',
  (SELECT count(*) FROM orders), (pg_control_checkpoint()).timeline_id, (pg_control_recovery()).min_recovery_end_timeline,
  coalesce((SELECT received_tli::text FROM pg_stat_wal_receiver), 'none'),
  (SELECT max(left(name, 8))::int FROM pg_ls_waldir() WHERE length(name) = 24))")
psql --version
echo "$seen"
[ "$seen" = "rows of timeline 2: 1, checkpoint: 1, minimum recovery point: 1, receiver: none, newest segment: 2" ] || { echo CHANGED; exit 1; }
