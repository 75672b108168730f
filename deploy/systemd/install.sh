#!/bin/sh
# Installs or updates the mesh on this host, from the directory that this script is in: programs, units, and the files of
# `config/`. Run it as root. docs/start/install.md makes the directory.
# With --postgresql, the agent can restart and rebuild this host's PostgreSQL (docs/start/postgresql.md). Updates keep that.
set -eu
case $* in "" | --postgresql) ;; *) echo "usage: $0 [--postgresql]" >&2; exit 2 ;; esac
cd "$(dirname "$0")"
root=${DESTDIR:-}

id mesh >/dev/null 2>&1 || useradd --system --home-dir /var/lib/mesh --shell /usr/sbin/nologin mesh
install -d "$root/usr/bin" "$root/etc/systemd/system"
install -m 755 mesh-agent mesh-coordinator meshctl "$root/usr/bin/"
install -m 644 ./*.service "$root/etc/systemd/system/"
# The programs renew their certificates there.
install -d -o mesh -g mesh -m 700 "$root/etc/mesh"
for file in config/*; do
  # An update needs no `config/`.
  [ -e "$file" ] || continue
  name=$(basename "$file")
  # Existing certificates may have been renewed since.
  case $name in *.pem | *.key) [ ! -e "$root/etc/mesh/$name" ] || continue ;; esac
  install -o mesh -g mesh -m 600 "$file" "$root/etc/mesh/$name"
done

if [ "$*" = --postgresql ] || [ -e "$root/etc/mesh-agent/agent.toml" ]; then ./install-postgresql.sh; fi

systemctl daemon-reload
for program in coordinator agent; do
  [ -e "$root/etc/mesh/$program.toml" ] || [ -e "$root/etc/mesh-$program/$program.toml" ] || continue
  systemctl enable "mesh-$program"
  systemctl restart "mesh-$program"
done
