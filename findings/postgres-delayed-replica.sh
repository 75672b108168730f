#!/usr/bin/env bash
# PostgreSQL: promoting a delayed or paused replica first replays everything that the delay or the pause held back.
#
# Expected: a replica with `recovery_min_apply_delay = 1h`, or one whose replay was paused in time, still has the rows that somebody
#           deleted a minute ago. Promoted, it is the database from before the accident.
# Happens:  the promotion ends the delay and the pause, replays all WAL that the replica has received, and then opens the server: the
#           rows are deleted there, too, and the last copy of them is gone.
# Seen:     2026-12-22, PostgreSQL 18.6, in each of 3 runs:
#             before the promotion: delayed replica 1000 rows, paused replica 1000 rows
#             after the promotion: delayed replica 0 rows, paused replica 0 rows
# Matters:  it happens to people who fail over to undo a mistake. Instead of promoting, stop the replica, set `recovery_target_time` and
#           `recovery_target_action = 'promote'`, and start it. As a standby for a lost region a delayed replica is slow: it must
#           replay the whole delay first.
# The mesh: refuses a replica with a delay as the target of a move, and says why (crates/kinds: a_delayed_replica_is_no_target).
set -euo pipefail

conda=$(command -v micromamba || command -v mamba || command -v conda) || { echo "cannot run: needs micromamba or conda"; exit 2; }
[ "$(id -u)" != 0 ] || { echo "cannot run: PostgreSQL does not start as root"; exit 2; }
dir=$(mktemp -d)
stop() {
  for server in primary delayed paused; do pg_ctl -D "$dir/$server" -m immediate stop >/dev/null 2>&1 || true; done
  rm -rf "$dir"
}
trap stop EXIT
cd "$dir"
export CONDA_PKGS_DIRS="$dir/packages"
"$conda" create --yes --prefix "$dir/env" --override-channels --channel conda-forge postgresql=18.6 >conda.log 2>&1 ||
  { cat conda.log; exit 2; }
export PATH="$dir/env/bin:$PATH" PGUSER=postgres PGDATABASE=postgres PGHOST=127.0.0.1 LC_ALL=C

read -r primary delayed paused < <(python3 -c '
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
printf '%s\n' "port = $primary" "listen_addresses = '127.0.0.1'" "unix_socket_directories = ''" "fsync = off" >>primary/postgresql.conf
pg_ctl -D primary -l primary.log -w start >/dev/null
sql "$primary" "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id"
for server in delayed paused; do
  pg_basebackup -p "$primary" -D "$server" -R -c fast
  echo "port = ${!server}" >>"$server/postgresql.conf"
done
echo "recovery_min_apply_delay = 1h" >>delayed/postgresql.conf
for server in delayed paused; do pg_ctl -D "$server" -l "$server.log" -w start >/dev/null; done
sql "$paused" "SELECT pg_wal_replay_pause()" >/dev/null
until_is "$paused" "SELECT pg_get_wal_replay_pause_state()" paused

sql "$primary" "DELETE FROM orders"
until_is "$primary" "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_flush_lsn()" 2
pg_ctl -D primary -m immediate stop >/dev/null
rows() { echo "delayed replica $(sql "$delayed" "$1") rows, paused replica $(sql "$paused" "$1") rows"; }
count="SELECT count(*) FROM orders"
before=$(rows "$count")
for port in "$delayed" "$paused"; do sql "$port" "SELECT pg_promote()" >/dev/null; done
after=$(rows "$count")

psql --version
echo "before the promotion: $before"
echo "after the promotion: $after"
[ "$before" = "delayed replica 1000 rows, paused replica 1000 rows" ] || { echo "cannot tell: the replicas had the deletion before"; exit 2; }
[ "$after" = "delayed replica 0 rows, paused replica 0 rows" ] || { echo "CHANGED: expected no rows after the promotion"; exit 1; }
