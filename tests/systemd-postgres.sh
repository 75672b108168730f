#!/usr/bin/env bash
# Two clusters of pg_createcluster and a PgBouncer, with TLS and SCRAM, under a real systemd and the shipped units. The service
# goes twice through switchover, reprotect, failover and failback, under writes. It runs in the guest of tests/systemd-boot.sh.
set -Eeuo pipefail
if [ "$(cat /run/systemd/container 2>/dev/null)" != mesh ]; then
  for program in /usr/bin/{pg_createcluster,dbus-daemon,openssl} /usr/sbin/pgbouncer /usr/lib/polkit-1/polkitd; do
    [ -x "$program" ] || { echo "SKIPPED: PostgreSQL under systemd needs $program"; exit 0; }
  done
  exec "$(dirname "$0")/systemd-boot.sh" tests/systemd-postgres.sh
fi
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2' ERR
trap 'touch /root/stop; cp /var/log/postgresql/*.log /var/log/; systemctl kill --signal KILL "postgresql@*" || true' EXIT
bin=$(dirname "$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | sort -V | tail -n 1)")
version=$(basename "$(dirname "$bin")")
export HOME=/root NO_COLOR=1 PATH=$bin:$PATH:/mnt/programs PGHOST=localhost PGUSER=mesh PGPASSWORD=secret PGDATABASE=postgres
WITHIN=120
units=/etc/systemd/system
data=/var/lib/postgresql/$version
pool_file=/etc/pgbouncer/mesh/databases.ini
# A region and its cluster have the same name.
declare -A port=([east]=5432 [west]=5433)
cd

passed() { echo "passed: $*"; }
fails() { ! "$@"; }
eventually() {
  local end=$((SECONDS + WITHIN))
  until "$@"; do
    [ "$SECONDS" -lt "$end" ] || { echo "never: $*"; return 1; }
    sleep 0.5
  done
}
as_postgres() { env -C / setpriv --reuid postgres --regid postgres --init-groups "$@"; }
unit() { echo "postgresql@$version-$1.service"; }
sql() { psql -XAtq -p "${port[$1]}" -c "$2"; }
postmaster() { head -n 1 "$data/$1/postmaster.pid"; }
has_agents() { [ "$(meshctl status | grep -cE '^  (east|west)-. +[a-z]+ +connected')" = "$1" ]; }

prepare_guest() {
  for user in postgres messagebus polkitd; do useradd --system "$user"; done
  cp /usr/lib/systemd/system/{dbus.socket,{dbus,polkit,postgresql@}.service} "$units/"
  install -d /etc/polkit-1/rules.d /etc/postgresql-common
  install -d -o postgres -g postgres /etc/postgresql /etc/pgbouncer/mesh /var/{lib,log}/postgresql /run/postgresql
  ln -sfn /run /var/run
  systemctl daemon-reload
  systemctl start dbus polkit
}

create_clusters() {
  local new=(openssl req -config /dev/null -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256)
  "${new[@]}" -subj /CN=ca -addext basicConstraints=CA:true -keyout ca.key -out /etc/postgresql/ca.pem
  for region in east west; do
    env -C / pg_createcluster "$version" "$region" --port "${port[$region]}" -o wal_log_hints=on -o wal_level=logical -o fsync=off \
      -o wal_retrieve_retry_interval=100ms -o cluster_name="$version/$region" -o external_pid_file="/run/postgresql/$version-$region.pid" -- --no-sync
    if [ "$region" = west ]; then
      rm -r "$data/west"
      as_postgres pg_basebackup -D "$data/west" -R -C -S west -c fast --no-sync
    fi
    "${new[@]}" -subj "/CN=$region" -addext subjectAltName=DNS:localhost -CA /etc/postgresql/ca.pem -CAkey ca.key \
      -keyout "$data/$region/server.key" -out "$data/$region/server.crt"
    chown postgres: "$data/$region"/server.*
    pg_conftool "$version" "$region" set ssl on
    systemctl start "$(unit "$region")"
    [ "$region" = west ] || as_postgres psql -h /run/postgresql -U postgres -c "CREATE USER mesh SUPERUSER PASSWORD 'secret';
      CREATE USER app PASSWORD 'secret'; CREATE TABLE written (id text PRIMARY KEY); GRANT ALL ON written TO app"
  done
  sha256sum "$data"/*/server.key >keys
}

start_pool() {
  printf '"%s" "secret"\n' mesh app >/etc/pgbouncer/userlist.txt
  printf '[databases]\npostgres = host=localhost port=5432\n' | as_postgres tee "$pool_file"
  cat >/etc/pgbouncer/pgbouncer.ini <<END
%include $pool_file
[pgbouncer]
listen_addr = 127.0.0.1
auth_type = scram-sha-256
auth_file = /etc/pgbouncer/userlist.txt
admin_users = mesh
pool_mode = transaction
server_login_retry = 0
log_connections = 0
log_disconnections = 0
END
  systemd-run --unit pgbouncer --uid postgres -p StandardError=append:/var/log/pgbouncer.log pgbouncer /etc/pgbouncer/pgbouncer.ini
}

# agent_files NAME DIRECTORY INSTALLED-DIRECTORY STATE-DIRECTORY
agent_files() {
  meshctl admin pki issue --dir pki --role agent --region "${1%-*}" --name "$1" --out "$2"
  cp pki/ca.pem "$2/"
  cat >"$2/agent.toml" <<END
mesh = "prod"
agent = "$1"
region = "${1%-*}"
coordinators = ["localhost:7001"]
data_dir = "/var/lib/mesh/$4"
credentials_dir = "$3/credentials"
[tls]
certificate = "$3/$1.pem"
key = "$3/$1.key"
authorities = "$3/ca.pem"
END
}

# credentials DIRECTORY OWNER
credentials() {
  install -D /etc/postgresql/ca.pem "$1/credentials/ca.pem"
  echo secret >"$1/credentials/password"
  chown -R "$2:" "$1"
}

host_table() {
  cat <<END
[postgresql]
bin_dir = "$bin"
data_directories = ["$data/$1"]
units = { "$data/$1" = "$(unit "$1")" }
pgbouncer_files = ["$pool_file"]
END
}

# start_other_agent NAME USER UNIT-FILE...: the agent of another host, under the shipped unit with paths of its own.
start_other_agent() {
  agent_files "$1" "/etc/$1" "/etc/$1" "$1"
  [ "$2" != postgres ] || host_table "${1%-*}" >>"/etc/$1/agent.toml"
  credentials "/etc/$1" "$2"
  sed -E "/^Inaccessible/! s#/etc/mesh(-agent)?#/etc/$1#; s#=mesh/agent#=mesh/$1#" "${@:3}" >"$units/$1.service"
  systemctl daemon-reload
  systemctl start "$1"
}

install_mesh() {
  mkdir -p host/config
  meshctl admin pki init --dir pki --mesh prod
  meshctl admin pki issue --dir pki --role coordinator --region west --name coordinator-1 --san localhost --out host/config
  for owner in ann bob; do meshctl admin pki issue --dir pki --role admin --region west --name "$owner" --out .config/mesh; done
  cp pki/issuing.{pem,key} host/config/
  cat >host/config/coordinator.toml <<'END'
mesh = "prod"
node_id = 1
region = "west"
listen = "127.0.0.1:7001"
advertise = "localhost:7001"
data_dir = "/var/lib/mesh/coordinator"
bootstrap = [{ id = 1, address = "localhost:7001", region = "west" }]
[tls]
certificate = "/etc/mesh/coordinator-1.pem"
key = "/etc/mesh/coordinator-1.key"
authorities = "/etc/mesh/ca.pem"
issuing_certificate = "/etc/mesh/issuing.pem"
issuing_key = "/etc/mesh/issuing.key"
END
  cat >.config/mesh/profile.toml <<'END'
mesh = "prod"
coordinators = ["localhost:7001"]
tls = { certificate = "ann.pem", key = "ann.key", authorities = "/root/pki/ca.pem" }
END
  agent_files east-b host/config /etc/mesh agent
  ln -s /mnt/programs/{mesh-agent,mesh-coordinator,meshctl} host/
  cp /mnt/repository/deploy/systemd/* host/
  host/install.sh
  credentials /etc/mesh mesh
  meshctl admin cluster init
  # It has no database, and its name makes it the first choice for every step.
  start_other_agent east-a mesh host/mesh-agent.service
  start_other_agent west-a postgres host/mesh-agent{.service,-postgresql.conf}
  for owner in ann bob; do
    sed "s/ann/$owner/g" .config/mesh/profile.toml >".config/mesh/$owner.toml"
    meshctl admin key generate --name "$owner" --owner "$owner" --file "$owner.key"
    meshctl admin key enroll "$owner.key.pub" --yes
  done
  eventually has_agents 3
}

apply_manifest() {
  local login='host: localhost, user: mesh, password-file: password'
  cat >orders.yaml <<END
apiVersion: mesh/v1
service: orders
writer: single
regions: { east: primary, west: standby }
objectives: { rto: 2m, rpo: 1m }
resources:
  - name: database
    postgresql:
      instances:
        east: { $login, port: 5432, tls: { ca-file: ca.pem }, data-directory: $data/east }
        west: { $login, port: 5433, tls: { ca-file: ca.pem }, data-directory: $data/west }
      pgbouncers:
        - { $login, region: west, databases: [postgres], config-file: $pool_file }
END
  meshctl apply orders.yaml --yes
}

# write NAME CONNECTION: one row for each session, until the file `stop` exists.
write() {
  local row=0
  until [ -e stop ]; do
    row=$((row + 1))
    if psql -Xq "$2" -c "INSERT INTO written VALUES ('$1-$row')" 2>>"$1.errors"; then echo "$1-$row" >>"$1.rows"; fi
    sleep 0.1
  done
}
has_more_rows() { [ "$(wc -l <"$1")" -gt "$2" ]; }
await_writes() {
  for file in {pooled,direct}.rows; do eventually has_more_rows "$file" $(($(wc -l <"$file") + 3)); done
}
has_rows() { [ -z "$(sql "$1" 'TABLE written' | sort - retained | comm -13 - acknowledged)" ]; }

# check_roles PRIMARY STANDBY
check_roles() {
  await_writes
  [ "$(sql "$1" 'SELECT pg_is_in_recovery()') $(sql "$2" 'SELECT pg_is_in_recovery()')" = "f t" ]
  sort ./*.rows >acknowledged
  has_rows "$1"
  eventually has_rows "$2"
  sha256sum --check --quiet keys
  for region in east west; do
    grep -qF "/$(unit "$region")" "/proc/$(postmaster "$region")/cgroup"
    systemctl is-active --quiet "$(unit "$region")"
  done
}

# planned_move FROM TO COMMAND...
planned_move() {
  await_writes
  : >pooled.errors
  sql "$1" "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')"
  # Without a terminal and --yes, it prints the plan and refuses.
  fails meshctl "${@:3}" 2>plan
  grep '^warning: .* feed' plan
  sql "$1" "SELECT pg_drop_replication_slot('feed')"
  meshctl "${@:3}" --yes
  meshctl service reprotect orders --yes
  check_roles "$2" "$1"
  fails grep . pooled.errors
  passed "$3 to $2 and reprotect: no pooled transaction failed, and all $(wc -l <acknowledged) acknowledged rows are found"
}

crash_east() {
  systemctl kill --signal KILL "$(unit east)"
  eventually systemctl is-failed --quiet "$(unit east)"
}

# The agent restarts the server as a standby, so nothing is lost.
lose_server() {
  crash_east
  meshctl failover orders --to west --yes
}

# East is lost with rows that west lacks, and returns as a primary.
lose_region() {
  systemctl stop "$(unit west)" mesh-agent east-a
  await_writes
  crash_east
  systemctl start "$(unit west)"
  local run
  run=$(meshctl failover orders --to west --yes --no-wait)
  fails meshctl run watch "$run"
  for owner in ann bob; do meshctl run approve "$run" --key "$owner.key" --profile ".config/mesh/$owner.toml" --yes; done
  meshctl run watch "$run"
  systemctl start "$(unit east)"
  systemctl start mesh-agent east-a
  eventually has_agents 3
  meshctl service reprotect orders --yes
  local copy=("$data"/east.before-rejoin-t*)
  as_postgres touch "${copy[0]}/postgresql.conf"
  as_postgres pg_ctl start -D "${copy[0]}" -l /tmp/copy.log -o "-p 5434 -c hba_file=/etc/postgresql/$version/east/pg_hba.conf"
  psql -XAtq -p 5434 -c 'TABLE written' | sort | comm -23 - <(sql west 'TABLE written' | sort) >retained
  as_postgres pg_ctl stop -D "${copy[0]}"
  [ -s retained ]
  fails grep 'rebuilt from a base backup' <(journalctl)
  passed "pg_rewind works in the sandbox, and the retained copy has the $(wc -l <retained) rows that west lacks"
}

prepare_guest
create_clusters
start_pool
install_mesh
apply_manifest
fails meshctl doctor orders >report
grep 'postgres/east/.*no agent can control it' report
fails meshctl service enable orders --yes
passed "doctor and enable refuse a server without an agent on its host"

host_table east >>host/config/agent.toml
host/install.sh --postgresql
eventually has_agents 3
as_postgres test ! -r /etc/mesh/issuing.key -a ! -r /etc/mesh/coordinator-1.key
[ "$(cd /etc/mesh-agent && echo *)" = "agent.toml ca.pem credentials east-b.key east-b.pem" ]
eventually as_postgres systemctl --no-ask-password start "$(unit east)"
fails as_postgres systemctl --no-ask-password stop mesh-coordinator
fails as_postgres systemctl --no-ask-password set-property "$(unit east)" CPUWeight=1
fails as_postgres systemd-run --no-ask-password --unit "$(unit other)" true
passed "postgres can start its servers, and can neither control other units nor read the coordinator's keys"

meshctl doctor orders --verbose | tee report
fails grep AWS report
meshctl service enable orders --yes
passed "doctor and enable accept the prepared hosts, without AWS"

touch {pooled,direct}.rows retained
write pooled "port=6432 user=app" &
write direct "host=localhost,localhost port=5432,5433 target_session_attrs=read-write" &
for fault in lose_server lose_region; do
  planned_move east west switchover orders --to west
  planned_move west east failback orders
  "$fault"
  passed "failover after $fault"
  planned_move west east failback orders

  servers="$(postmaster east) $(postmaster west) $(echo /dev/shm/PostgreSQL.*)"
  systemctl stop mesh-agent west-a
  host/install.sh
  systemctl start west-a
  eventually has_agents 3
  check_roles east west
  [ "$servers" = "$(postmaster east) $(postmaster west) $(echo /dev/shm/PostgreSQL.*)" ]
  passed "both servers survive an update of their agents"
done

# A stopped WAL sender blocks the fast shutdown, and with it the unit's stop job.
kill -STOP "$(sql east 'SELECT pid FROM pg_stat_replication')"
meshctl failover orders --to west --yes
# Stopping a unit that is still starting skips its ExecStop, and can hang.
eventually systemctl is-active --quiet "$(unit east)"
systemctl stop "$(unit east)"
rm -r "$data"/east/base/*
as_postgres touch "$data/east.mesh/rewinding"
meshctl service reprotect orders --yes
check_roles west east
passed "a server whose shutdown hangs is fenced, and a base backup replaces a half-rewound directory"
touch stop
wait
fails grep panicked <(journalctl)
echo "all passed"
