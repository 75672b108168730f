#!/bin/sh
# Makes a Debian package of the built programs, with their units and the user `mesh`. Needs dpkg-deb and python3.
#   deploy/debian/build.sh [DIRECTORY OF THE PROGRAMS [DIRECTORY FOR THE PACKAGE]]
# Nothing starts automatically: write /etc/mesh/agent.toml or coordinator.toml, then `systemctl enable --now mesh-agent`.
set -eu
programs=$(realpath "${1:-target/release}")
out=$(realpath "${2:-.}")
cd "$(dirname "$0")/.."

version=$("$programs/meshctl" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

install -d "$root/DEBIAN" "$root/usr/bin" "$root/usr/lib/systemd/system" "$root/usr/share/doc/mesh" "$root/usr/share/mesh"
install -m 755 "$programs/mesh-agent" "$programs/mesh-coordinator" "$programs/meshctl" "$root/usr/bin/"
install -m 644 systemd/*.service "$root/usr/lib/systemd/system/"
install -m 755 systemd/install-postgresql.sh "$root/usr/share/mesh/"
install -m 644 systemd/mesh-agent-postgresql.* "$root/usr/share/mesh/"
python3 sbom.py >"$root/usr/share/doc/mesh/mesh.cdx.json"
chmod 644 "$root/usr/share/doc/mesh/mesh.cdx.json"
install -m 644 ../LICENSE-APACHE ../LICENSE-MIT ../CHANGELOG.md "$root/usr/share/doc/mesh/"

cat >"$root/DEBIAN/control" <<END
Package: mesh
Version: $version
Architecture: $architecture
Maintainer: The mesh project <mesh@localhost>
Depends: libc6 (>= $(getconf GNU_LIBC_VERSION | cut -d' ' -f2)), libgcc-s1, ca-certificates, passwd
Suggests: polkitd
Section: admin
Priority: optional
Description: fails services over between AWS regions
 The agent, the coordinator and meshctl, the operator's command line.
END

cat >"$root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ "$1" = configure ]; then
  id mesh >/dev/null 2>&1 || useradd --system --home-dir /var/lib/mesh --shell /usr/sbin/nologin mesh
  install -d -o mesh -g mesh -m 700 /etc/mesh
  if [ -d /run/systemd/system ]; then
    [ ! -e /etc/mesh-agent/agent.toml ] || /usr/share/mesh/install-postgresql.sh
    systemctl daemon-reload
    # Only what runs; one host after the other. The package is installed whether they start or not: systemd keeps trying.
    systemctl try-restart mesh-coordinator.service mesh-agent.service ||
      echo "mesh: a program does not start: journalctl -u mesh-coordinator -u mesh-agent" >&2
  fi
fi
END

# What the programs promised is in /var/lib/mesh: it stays, also when the package is purged.
cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  systemctl disable --now mesh-agent.service mesh-coordinator.service
  rm -f /etc/polkit-1/rules.d/50-mesh-agent-postgresql.rules
fi
END
chmod 755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"

dpkg-deb --root-owner-group "-Z${COMPRESSOR:-xz}" --build "$root" "$out/mesh_${version}_$architecture.deb"
