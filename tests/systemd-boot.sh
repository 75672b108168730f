#!/usr/bin/env bash
# Boots a real systemd in namespaces of its own, and runs tests/systemd-host.sh there: the shipped units, installed by install.sh.
# An argument names another script of the repository. MESH_BINARIES is the directory of the programs.
# Needs root, systemd 251 or newer, cgroup2 and overlayfs. The guest sees this machine's /usr, cannot write it, and has no network.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin
target=$(realpath "${CARGO_TARGET_DIR:-target}")
programs=$(realpath "${MESH_BINARIES:-$target/debug}")
# A guest needs a few minutes on an idle machine.
SECONDS_MAX=900

# The first process of the namespaces: makes the guest's root, and becomes its systemd.
boot() {
  local root=$1/root
  mkdir "$1/changes" "$root"
  mount -t tmpfs tmpfs "$1/changes"
  mkdir "$1"/changes/{upper,work}
  mount --bind "$root" "$root"
  mkdir -p "$root"/{usr,proc,sys,dev,run,tmp,root,var/{log,tmp,lib},etc/systemd/system,mnt/{repository,programs},old}
  chmod 1777 "$root/tmp" "$root/var/tmp"
  mount -t overlay overlay -o "lowerdir=/usr,upperdir=$1/changes/upper,workdir=$1/changes/work" "$root/usr"
  for link in bin sbin lib lib64; do ln -s "usr/$link" "$root/$link"; done
  mount --bind -o ro "$PWD" "$root/mnt/repository"
  mount --bind -o ro "$programs" "$root/mnt/programs"
  mount -t proc proc "$root/proc"
  # systemd would change settings of the kernel, which are this machine's.
  mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
  mount -t sysfs -o ro sysfs "$root/sys"
  mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
  mount -t tmpfs -o mode=755 tmpfs "$root/run"
  mount -t tmpfs -o mode=755 tmpfs "$root/dev"
  cp -a /dev/{null,zero,full,random,urandom,tty} "$root/dev/"
  mkdir "$root"/dev/{pts,shm}
  mount -t devpts -o newinstance devpts "$root/dev/pts"
  ln -s pts/ptmx "$root/dev/ptmx"
  ln -s /proc/self/fd "$root/dev/fd"

  cp -aL /etc/{os-release,ld.so.cache,login.defs} "$root/etc/"
  install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
  cp -a /etc/alternatives "$root/etc/"
  echo 'root:x:0:0::/root:/bin/bash' >"$root/etc/passwd"
  echo 'root:x:0:' >"$root/etc/group"
  echo '127.0.0.1 localhost' >"$root/etc/hosts"
  tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
  # None of this machine's units is loaded: they would look for devices and clean directories.
  local units=$root/etc/systemd/system
  for name in sysinit basic network-online multi-user shutdown; do
    printf '[Unit]\nDefaultDependencies=no\n' >"$units/$name.target"
  done
  cp /usr/lib/systemd/system/systemd-journald.socket "$units/"
  printf '[Unit]\nDefaultDependencies=no\nRequires=systemd-journald.socket\nAfter=systemd-journald.socket\n' >"$units/systemd-journald.service"
  printf '[Service]\nType=notify\nExecStart=/usr/lib/systemd/systemd-journald\nStandardOutput=null\n' >>"$units/systemd-journald.service"
  printf '[Journal]\nReadKMsg=no\nAudit=\n' >"$root/etc/systemd/journald.conf"
  cat >"$units/host.service" <<END
[Unit]
Requires=systemd-journald.service
After=systemd-journald.service
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=/mnt/repository/$2
ExecStopPost=/bin/sh -c 'journalctl --sync; journalctl >/var/log/journal.log'
StandardOutput=append:/var/log/host.log
END
  cd "$root"
  pivot_root . old
  umount -l /old
  # Among the guest's own namespaces only, as on any host: credentials are mounted that way.
  mount --make-rshared /
  exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control \
    env -i container=mesh SYSTEMD_UNIT_PATH=/etc/systemd/system /usr/lib/systemd/systemd --unit=host.service
}

if [ "${1:-}" = boot ]; then boot "$2" "$3"; fi

cgroups=$(findmnt -n -f -t cgroup2 -o TARGET || true)
if [ "$(id -u)" != 0 ] || [ ! -x /usr/lib/systemd/systemd ] || [ ! -w "$cgroups" ] || ! grep -qw overlay /proc/filesystems ||
  ! unshare --mount --pid --fork --net --cgroup true; then
  echo "SKIPPED: booting a systemd needs root, systemd, cgroup2, overlayfs and namespaces"
  exit 0
fi

mkdir -p "$target"
scratch=$(mktemp -d "$target/systemd-XXXXXX")
cgroup=$cgroups/mesh-$(basename "$scratch")
mkdir "$cgroup"
trap 'rm -rf --one-file-system "$scratch"; find "$cgroup" -depth -type d -delete' EXIT
status=0
(
  echo "$BASHPID" >"$cgroup/cgroup.procs"
  exec timeout --foreground --signal=KILL "$SECONDS_MAX" unshare --mount --pid --kill-child --net --uts --ipc --cgroup \
    tests/systemd-boot.sh boot "$scratch" "${1:-tests/systemd-host.sh}"
) </dev/null || status=$?
logs=$scratch/root/var/log
if [ "$status" != 0 ] || ! grep -qx 'all passed' "$logs/host.log"; then
  tail -n 40 "$logs"/*.log || true
  echo "systemd units under a real systemd: FAILED ($status)"
  exit 1
fi
grep '^passed: ' "$logs/host.log"
echo "systemd units under $(systemctl --version | head -n 1): good"
