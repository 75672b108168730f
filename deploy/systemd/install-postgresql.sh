#!/bin/sh
# Makes this host's agent run as postgres, and moves agent.toml and the files that it names from /etc/mesh to /etc/mesh-agent.
# `install.sh --postgresql` runs it. With the Debian package, run it as root, then restart the agent.
set -eu
cd "$(dirname "$0")"
root=${DESTDIR:-}
old=$root/etc/mesh
new=$root/etc/mesh-agent
rules=$root/etc/polkit-1/rules.d

fail() { echo "$0: $*" >&2; exit 1; }
# Root must not follow links in directories that these users can write.
as() (user=$1 && shift && cd / && exec setpriv --reuid "$user" --regid "$user" --clear-groups "$@")
# The entries of /etc/mesh that the configuration on standard input names.
entries() { grep -v '^ *#' | grep -o '/etc/mesh/[[:alnum:]_][[:alnum:]_.-]*' | cut -d/ -f4 | sort -u; }
coordinator() { as mesh cat "$old/coordinator.toml" 2>/dev/null; }
# Without this template, the rule could let postgres create a transient unit of such a name, which runs as root.
has_template() { systemctl cat postgresql@.service >/dev/null 2>&1; }

id postgres >/dev/null 2>&1 || fail "there is no user postgres: install PostgreSQL or PgBouncer first"
! has_template || [ -d "$rules" ] || fail "$rules is missing: install polkitd 0.106 or newer"
[ -e "$old/agent.toml" ] || [ -e "$new/agent.toml" ] || fail "$old/agent.toml is missing"
install -d -o postgres -g postgres -m 700 "$new"

names=
[ ! -e "$old/agent.toml" ] || names="$(as mesh cat "$old/agent.toml" | entries) agent.toml"
for name in $names; do
  [ -e "$old/$name" ] || continue
  if coordinator | grep -v '^ *authorities *=' | entries | grep -qxF "$name"; then
    fail "the coordinator uses $old/$name, too: give the agent files of its own"
  fi
  # Existing certificates may have been renewed since.
  case $name in *.pem | *.key) [ ! -e "$new/$name" ] || continue ;; esac
  # The pipe below would hide an unreadable file.
  as mesh tar -C "$old" -cf /dev/zero "$name"
  as mesh tar -C "$old" -cf - "$name" | as postgres tar -C "$new" -xf -
done
as postgres sed -i 's#/etc/mesh/#/etc/mesh-agent/#g' "$new/agent.toml"

rule=$rules/50-mesh-agent-postgresql.rules
if has_template; then
  # polkitd reads a rule as soon as it appears, and `install` makes it readable only afterwards.
  install -m 644 mesh-agent-postgresql.rules "$rule.new"
  mv "$rule.new" "$rule"
else
  rm -f "$rule"
fi
install -D -m 644 mesh-agent-postgresql.conf "$root/etc/systemd/system/mesh-agent.service.d/10-postgresql.conf"
for name in $names; do
  coordinator | entries | grep -qxF "$name" || rm -rf "${old:?}/$name"
done
systemctl daemon-reload
