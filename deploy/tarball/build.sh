#!/bin/sh
# Makes a tarball for any Linux with systemd: programs, units, install.sh, examples, the SBOM and checksums. Needs GNU tar, readelf and python3.
#   deploy/tarball/build.sh                                                       builds static programs, and packs them
#   deploy/tarball/build.sh DIRECTORY OF THE PROGRAMS [DIRECTORY FOR THE TARBALL]   packs what is built
# The name ends in `-static` only if no program needs a library of its host, else in `-dynamic`.
#
# The static programs use musl: `rustup target add x86_64-unknown-linux-musl`, and Debian's musl-tools. They resolve names by /etc/hosts and
# /etc/resolv.conf, and ignore /etc/nsswitch.conf. A static glibc would still load the host's NSS modules, which must be of its own version.
set -eu
PROGRAMS="mesh-agent mesh-coordinator meshctl"
repository=$(realpath "$(dirname "$0")/../..")
out=$(realpath "${2:-.}")
if [ $# = 0 ]; then
  musl=$(uname -m)-unknown-linux-musl
  cd "$repository"
  cargo build --locked --release --target "$musl" -p mesh-agent -p mesh-coordinator -p meshctl --bins
  set -- "${CARGO_TARGET_DIR:-target}/$musl/release"
fi
programs=$(realpath "$1")
cd "$repository"

linked=static
for program in $PROGRAMS; do
  dynamic=$(readelf --dynamic "$programs/$program")
  case $dynamic in *NEEDED*) linked=dynamic ;; esac
done
name=mesh-$("$programs/meshctl" --version | cut -d' ' -f2)-$(uname -m)-$linked
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/$name

install -d "$root/examples" "$root/iam"
for program in $PROGRAMS; do install "$programs/$program" "$root/"; done
install deploy/systemd/*.sh "$root/"
install -m 644 deploy/systemd/*.service deploy/systemd/mesh-agent-postgresql.* LICENSE-APACHE LICENSE-MIT CHANGELOG.md "$root/"
install -m 644 examples/* "$root/examples/"
install -m 644 deploy/iam/*.json "$root/iam/"
python3 deploy/sbom.py >"$root/mesh.cdx.json"
(cd "$root" && find . -type f | LC_ALL=C sort | xargs sha256sum) >"$scratch/SHA256SUMS"
mv "$scratch/SHA256SUMS" "$root/"

# The same files give the same bytes.
tar --create --file "$out/$name.tar.gz" --use-compress-program "gzip --no-name -${GZIP_LEVEL:-9}" --directory "$scratch" \
  --sort=name --mtime="@${SOURCE_DATE_EPOCH:-0}" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX "$name"
(cd "$out" && sha256sum "$name.tar.gz" >"$name.tar.gz.sha256")
echo "$out/$name.tar.gz"
