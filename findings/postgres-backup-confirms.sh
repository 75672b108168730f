#!/usr/bin/env bash
# PostgreSQL: with `synchronous_standby_names = '*'` an unfinished base backup confirms commits.
#
# Expected: a synchronous commit returns when a standby has it, so that it survives the loss of the primary.
# Happens:  `*` also means pg_basebackup and pg_receivewal, from the moment at which they use a replication slot, and pg_basebackup
#           makes one for itself. A commit that waits for a standby returns because somebody has begun a backup.
# Seen:     2026-12-22, PostgreSQL 18.6, in each of 3 runs:
#             no standby: the commit waits
#             pg_basebackup|sync
#             pg_basebackup has begun: the commit is confirmed
#             its directory: no server starts from it
# Matters:  the replica is lost, somebody begins to make a new one, commits go on, and the primary is lost before the copy is whole:
#           confirmed writes are gone, although the setting promises the opposite. Name the standbys: 'ANY 1 (west, central)'.
# The mesh: does not count a running backup as the standby that `*` waits for (crates/kinds: a_backup_is_no_standby).
set -euo pipefail

conda=$(command -v micromamba || command -v mamba || command -v conda) || { echo "cannot run: needs micromamba or conda"; exit 2; }
[ "$(id -u)" != 0 ] || { echo "cannot run: PostgreSQL does not start as root"; exit 2; }
dir=$(mktemp -d)
backup=
stop() {
  [ -z "$backup" ] || kill "$backup" 2>/dev/null || true
  pg_ctl -D "$dir/primary" -m immediate stop >/dev/null 2>&1 || true
  rm -rf "$dir"
}
trap stop EXIT
cd "$dir"
export CONDA_PKGS_DIRS="$dir/packages"
"$conda" create --yes --prefix "$dir/env" --override-channels --channel conda-forge postgresql=18.6 >conda.log 2>&1 ||
  { cat conda.log; exit 2; }
export PATH="$dir/env/bin:$PATH" PGUSER=postgres PGDATABASE=postgres PGHOST=127.0.0.1 LC_ALL=C

PGPORT=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
export PGPORT
initdb -D primary -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "port = $PGPORT" "listen_addresses = '127.0.0.1'" "unix_socket_directories = ''" "fsync = off" >>primary/postgresql.conf
pg_ctl -D primary -l primary.log -w start >/dev/null
sql() { psql -XAtqc "$1"; }
sql "CREATE TABLE orders (id int)"
sql "ALTER SYSTEM SET synchronous_standby_names = '*'"
sql "SELECT pg_reload_conf()" >/dev/null

psql --version
sql "INSERT INTO orders VALUES (1)" &
commit=$!
sleep 5
kill -0 "$commit" 2>/dev/null || { echo "CHANGED: a commit returns without any standby"; exit 1; }
echo "no standby: the commit waits"

# Slow enough to look at: a database of this size takes about a minute.
pg_basebackup -D copy --max-rate=512k -c fast 2>backup.log &
backup=$!
for _ in $(seq 100); do
  kill -0 "$commit" 2>/dev/null || break
  sleep 0.2
done
sql "SELECT application_name, sync_state FROM pg_stat_replication WHERE state = 'streaming'"
if kill -0 "$commit" 2>/dev/null; then
  kill "$commit"
  echo "CHANGED: the commit still waits"
  exit 1
fi
kill -0 "$backup" 2>/dev/null || { echo "cannot tell: the backup ended before the commit was looked at"; exit 2; }
wait "$commit"
echo "pg_basebackup has begun: the commit is confirmed"
pg_ctl -D primary -m immediate stop >/dev/null
wait "$backup" || true
backup=
if [ -e copy/global/pg_control ]; then echo "CHANGED: the copy is whole"; exit 1; fi
echo "its directory: no server starts from it"
