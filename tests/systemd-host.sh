#!/usr/bin/env bash
# Runs in the guest of tests/systemd-boot.sh: one coordinator, one agent and a guard, under the shipped units.
set -euo pipefail
[ "$(cat /run/systemd/container 2>/dev/null)" = mesh ] || { echo "this changes its host: run tests/systemd-boot.sh" >&2; exit 2; }
trap 'echo "failed at line $LINENO: $BASH_COMMAND"' ERR
export HOME=/root NO_COLOR=1 PATH=$PATH:/mnt/programs
WITHIN=180
units=/etc/systemd/system
cd

passed() { echo "passed: $*"; }
property() { systemctl show --value --property "$2" "$1"; }
is() { [ "$(property "$1" "$2")" = "$3" ]; }
is_not() { ! is "$@"; }
eventually() {
  local end=$((SECONDS + WITHIN))
  until "$@"; do
    [ "$SECONDS" -lt "$end" ] || { echo "never: $*"; return 1; }
    sleep 0.5
  done
}
missed_the_watchdog() { journalctl | grep -F "$1.service: Watchdog timeout" >/dev/null; }
guard_waits() { [[ $(property mesh-guard@shop StatusText) == waiting* ]]; }
has_session() { meshctl status | grep -E '^  use1-a .* connected' >/dev/null; }
# Runs a command with the user and the file system that a unit's program has.
inside() { nsenter --target "$(property "$1" MainPID)" --mount --user --setuid "$(id -u mesh)" --setgid "$(id -g mesh)" "${@:2}"; }

mkdir -p host/config /etc/credstore "$units"/mesh-agent.service.d
chmod 700 /etc/credstore
meshctl admin pki init --dir pki --mesh prod
meshctl admin pki issue --dir pki --role coordinator --region us-east-1 --name coordinator-1 --san localhost --out host/config
meshctl admin pki issue --dir pki --role agent --region us-east-1 --name use1-a --out host/config
meshctl admin pki issue --dir pki --role admin --region us-east-1 --name ann --out .config/mesh
cp pki/ca.pem pki/issuing.pem pki/issuing.key host/config/
# A name, not an address: the resolver must work in the sandbox.
cat >host/config/coordinator.toml <<'END'
mesh = "prod"
node_id = 1
region = "us-east-1"
listen = "127.0.0.1:7001"
advertise = "localhost:7001"
data_dir = "/var/lib/mesh/coordinator"
bootstrap = [{ id = 1, address = "localhost:7001", region = "us-east-1" }]
[tls]
certificate = "/etc/mesh/coordinator-1.pem"
key = "/etc/mesh/coordinator-1.key"
authorities = "/etc/mesh/ca.pem"
issuing_certificate = "/etc/mesh/issuing.pem"
issuing_key = "/etc/mesh/issuing.key"
END
cat >host/config/agent.toml <<'END'
mesh = "prod"
agent = "use1-a"
region = "us-east-1"
coordinators = ["localhost:7001"]
data_dir = "/var/lib/mesh/agent"
credentials_dir = "/run/credentials/mesh-agent.service"
[tls]
certificate = "/etc/mesh/use1-a.pem"
key = "/etc/mesh/use1-a.key"
authorities = "/etc/mesh/ca.pem"
[lease]
listen = "127.0.0.1:9180"
[programs.cp]
path = "/usr/bin/cp"
allow_any_arguments = true
END
cat >.config/mesh/profile.toml <<'END'
mesh = "prod"
coordinators = ["localhost:7001"]
[tls]
certificate = "ann.pem"
key = "ann.key"
authorities = "/root/pki/ca.pem"
END
ln -s /mnt/programs/{mesh-agent,mesh-coordinator,meshctl} host/
cp /mnt/repository/deploy/systemd/* host/
host/install.sh
is mesh-coordinator ActiveState active
is mesh-agent ActiveState active
passed "install.sh starts both programs, and both report READY"

meshctl admin cluster init
eventually has_session
for unit in mesh-coordinator mesh-agent; do
  grep -qE '^Seccomp:\s+2' "/proc/$(property "$unit" MainPID)/status"
  inside "$unit" test -w /etc/mesh -a ! -w /etc -a ! -w /usr/bin
done
passed "the agent has a session; both programs are in their sandbox, and can write their certificates"

# As docs/admin/deployment.md explains under "Secrets as systemd credentials".
for file in issuing.pem issuing.key; do
  install -m 600 "/etc/mesh/$file" "/etc/credstore/mesh.$file"
  rm "/etc/mesh/$file"
done
sed -i 's#/etc/mesh/issuing#/run/credentials/mesh-coordinator.service/issuing#' /etc/mesh/coordinator.toml
echo secret >/etc/credstore/mesh.slack.url
printf '[Service]\nLoadCredential=slack.url:/etc/credstore/mesh.slack.url\n' >"$units/mesh-agent.service.d/credentials.conf"
systemctl daemon-reload
systemctl restart mesh-coordinator mesh-agent
eventually has_session
inside mesh-coordinator test -r /run/credentials/mesh-coordinator.service/issuing.key
inside mesh-agent test ! -r /run/credentials/mesh-coordinator.service/issuing.key -a ! -r /etc/credstore/mesh.issuing.key
passed "the coordinator starts with its issuing key as a credential, and the agent cannot open that file"

cat >shop.yaml <<'END'
apiVersion: mesh/v1
service: shop
writer: single
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 2m, rpo: 0s }
fence:
  - watchdog: { reaction: 10s }
procedures:
  copy:
    steps:
      - { name: copy, run: "cp /run/credentials/mesh-agent.service/slack.url /var/lib/mesh/agent/copied", repeatable: true }
END
meshctl apply shop.yaml --yes
meshctl service enable shop --yes --force
meshctl run start shop copy --yes
[ "$(cat /var/lib/mesh/agent/copied)" = secret ]
passed "the agent runs a program in its sandbox, which reads a credential"

for unit in mesh-coordinator mesh-agent; do
  fed=$(property "$unit" WatchdogTimestampMonotonic)
  eventually is_not "$unit" WatchdogTimestampMonotonic "$fed"
  is "$unit" NRestarts 0
done
passed "both programs feed the watchdog"

printf '[Service]\nExecStart=/usr/bin/sleep infinity\n' >"$units/writer.service"
# The drop-in that the guard's unit shows in its comment.
mkdir "$units/writer.service.d"
sed -n 's/SERVICE/shop/; s/^#   //p' "$units/mesh-guard@.service" >"$units/writer.service.d/guard.conf"
systemctl reenable writer
timeout "$WITHIN" systemctl start writer
writer=$(property writer MainPID)
kill -0 "$writer"
kill -STOP "$(property mesh-guard@shop MainPID)"
eventually test ! -e "/proc/$writer"
eventually missed_the_watchdog mesh-guard@shop
passed "a guard that hangs is killed, and the writer is stopped"

eventually is writer ActiveState active
kill -STOP "$(property mesh-coordinator MainPID)" "$(property mesh-agent MainPID)"
eventually guard_waits
is writer MainPID 0
passed "the writer is stopped when the agent does not answer"
for unit in mesh-coordinator mesh-agent; do
  eventually is "$unit" NRestarts 1
  eventually is "$unit" ActiveState active
  eventually missed_the_watchdog "$unit"
done
eventually has_session
passed "the watchdog restarts both programs when they hang"
eventually is writer ActiveState active
passed "the writer starts again when its region may write again"

# As docs/guides/dns.md explains under "Agents as name servers".
cat >>/etc/mesh/agent.toml <<'END'
[name_server]
listen = "127.0.0.1:53"
[name_server.zones."svc.example.com"]
"ns.svc.example.com" = "127.0.0.1:53"
END
cat >"$units/mesh-agent.service.d/port-53.conf" <<'END'
[Service]
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=CAP_NET_BIND_SERVICE
PrivateUsers=no
END
systemctl daemon-reload
systemctl restart mesh-agent
: </dev/tcp/127.0.0.1/53
passed "with the drop-in the agent listens on port 53"

systemctl stop writer mesh-guard@shop mesh-agent mesh-coordinator
is mesh-agent Result success
is mesh-coordinator Result success
[ "$(journalctl | grep -c panicked)" = 0 ]
passed "both programs end without an error when they are stopped"
echo "all passed"
