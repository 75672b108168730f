"""docs/start/install.md and docs/start/aws.md, command by command, as a reader would paste them into one shell; then
docs/admin/upgrade.md and the new CAs of docs/admin/certificates.md, on the same hosts.

The three hosts are directories with an address of the loopback network each. `ssh`, `scp` and `systemctl` are small
programs that act there; the commands themselves, the units' command lines and the daemons are the real ones. In AWS's
place stands the double of a demo.
"""

import os
import pathlib
import random
import re
import subprocess

import pytest

from manual import ROOT, blocks, commands

BINARIES = pathlib.Path(os.environ["MESH_BINARIES"])
PAGES = ["docs/start/install.md", "docs/start/aws.md"]
WITHIN = 300
UNTIL_AGENTS_ARE_IN = "until [ $(meshctl status | grep -cE '^  (use1|usw2|euc1)-a .*(connected|via)') = 3 ]; do sleep 0.2; done"

SHIMS = {
    # The programs are built.
    "cargo": 'case "$*" in "build --locked --release"*) ;; *) exit 64 ;; esac',
    "sudo": '[ "$1" != -u ] || shift 2; exec "$@"',
    "scp": '[ "$1" = -q ] && to=${!#} && cp "${@:2:$#-2}" "$SITE/${to%%:*}/${to#*:}"',
    "ssh": r"""
[ "$1" != -n ] || { shift; exec </dev/null; }
host=$1; shift; cd "$SITE/$host"
export DESTDIR="$SITE/$host/root"
command=$*
command=${command//\/usr\/bin/$DESTDIR/usr/bin}
PATH=$DESTDIR/usr/bin:$PATH exec bash -c "${command//\/etc\/mesh/$DESTDIR/etc/mesh}"
""",
    "useradd": "exit 0",
    # There is no user `mesh` here.
    "install": 'args=(); while [ $# -gt 0 ]; do case $1 in -o | -g) shift 2 ;; *) args+=("$1"); shift ;; esac; done; exec /usr/bin/install "${args[@]}"',
    "systemctl": r"""
case $1 in
  restart)
    if pid=$(cat "$DESTDIR/$2.pid" 2>/dev/null); then
      kill "$pid"
      while [ -e "/proc/$pid/exe" ]; do sleep 0.05; done
      sleep 0.1
    fi
    unit=$DESTDIR/etc/systemd/system/$2.service
    command=$(sed -n 's/^ExecStart=//p' "$unit")
    mkdir -p "$DESTDIR/var/lib/mesh"
    program=${2#mesh-}
    sed -i "s#\"/etc/mesh#\"$DESTDIR/etc/mesh#; s#\"/var/lib/mesh#\"$DESTDIR/var/lib/mesh#" "$DESTDIR/etc/mesh/$program.toml"
    region=$(sed -n 's/^region = "\(.*\)"/\1/p' "$DESTDIR/etc/mesh/$program.toml" | head -n 1)
    [ "$program" = coordinator ] || [ -n "$pid" ] || cat "$SITE/aws-$region.toml" >>"$DESTDIR/etc/mesh/$program.toml"
    command=${command//\/usr\/bin/$DESTDIR/usr/bin}
    command=${command//\/etc\/mesh/$DESTDIR/etc/mesh}
    nohup $command >"$DESTDIR/$program.log" 2>&1 </dev/null &
    echo $! >"$DESTDIR/$2.pid" ;;
  is-active)
    shift
    for unit in "$@"; do kill -0 "$(cat "$SITE/$(basename "$PWD")/root/$unit.pid")" && echo active || echo failed; done ;;
esac""",
}


def matches(expected, said):
    """Each expected line appears, in order; `…` stands for anything."""
    pattern = ".*".join(re.escape(part) for part in expected.strip().split("…"))
    return re.search(re.sub(r"(\\ )+", r"\\s+", pattern), said, re.S)


class Shell:
    """One shell for the whole page: what a block sets, the next one has."""

    def __init__(self, directory, env):
        self.child = subprocess.Popen(
            ["bash"], cwd=directory, env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )

    def run(self, text):
        mark = f"ended-{random.getrandbits(64)}"
        self.child.stdin.write(f"set -e\n{text}\nset +e\necho {mark}\n")
        self.child.stdin.flush()
        said = ""
        for line in self.child.stdout:
            if line.strip() == mark:
                return said
            said += line
        raise AssertionError(f"a command failed:\n{text}\n---\n{said}")


@pytest.fixture
def site(tmp_path):
    site = tmp_path / "site"
    work = tmp_path / "repository"
    shims = tmp_path / "shims"
    for directory in (site, work / "target", shims, tmp_path / "home"):
        directory.mkdir(parents=True)
    for name, text in SHIMS.items():
        (shims / name).write_text(f"#!/bin/bash\n{text}\n")
        (shims / name).chmod(0o755)
    (work / "deploy").symlink_to(ROOT / "deploy")
    (work / "target" / "release").symlink_to(BINARIES)
    demo = tmp_path / "demo"
    mesh_demo = BINARIES / "mesh-demo"
    env = {**os.environ, "HOME": str(tmp_path / "home"), "USER": "ann", "SITE": str(site), "NO_COLOR": "1", "PATH": f"{shims}:{os.environ['PATH']}"}
    env.pop("MESH_PROFILE", None)
    subprocess.run([mesh_demo, "up", "--empty", "--dir", demo], env=env, check=True, timeout=WITHIN, capture_output=True)
    for region, agent in [("us-east-1", "use1-a"), ("us-west-2", "usw2-a"), ("eu-central-1", "euc1-a")]:
        (site / f"aws-{region}.toml").write_text(outside(demo / f"agent-{agent}" / "agent.toml"))
    yield tmp_path, env
    for pid in site.glob("*/root/*.pid"):
        subprocess.run(["kill", "-9", pid.read_text().strip()], check=False, capture_output=True)
    subprocess.run([mesh_demo, "down", "--dir", demo], env=env, check=False, timeout=WITHIN, capture_output=True)


def outside(config):
    """The tables of a demo's agent that lead to the double."""
    tables = re.split(r"^(?=\[)", config.read_text(), flags=re.M)
    return "\n" + "".join(table for table in tables if table.startswith(("[aws]", "[dns]")))


def test_every_command_of_the_page_runs_and_says_what_the_page_says(site):
    tmp_path, env = site
    shell = Shell(tmp_path / "repository", env)
    net = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
    for number in (1, 2, 3):
        (tmp_path / "site" / f"{net}.{number}").mkdir()
    said = ""
    for language, text in blocks("".join((ROOT / page).read_text() for page in PAGES)):
        text = with_addresses(text, net)
        if language == "sh":
            said = shell.run(text)
            fill(tmp_path / "repository" / "shop.yaml")
            if "admin cluster init" in text:
                # The reader takes longer to read on than the agents to come in.
                shell.run(UNTIL_AGENTS_ARE_IN)
        else:
            assert language == "text", language
            assert matches(text, said), f"expected:\n{text}\nsaid:\n{said}"
    upgrade_and_replace_the_root(shell, tmp_path)
    renew_the_issuing_ca(shell, tmp_path, net)


def with_addresses(text, net):
    return re.sub(r"10\.([123])\.0\.10", rf"{net}.\1", text)


def upgrade_and_replace_the_root(shell, tmp_path):
    """One round of restarts serves both."""
    install, restart = commands("docs/admin/upgrade.md", "Rolling upgrade")
    trust_both, issue, trust_new, give_issuing = commands("docs/admin/certificates.md", "Replacing the root CA")
    roots = sorted((tmp_path / "site").glob("*/root"))

    def processes():
        return {pid.read_text() for root in roots for pid in root.glob("*.pid")}

    before = processes()
    shell.run(install)
    shell.run(trust_both + "cp both.pem ~/.config/mesh/ca.pem")
    shell.run('for log in "$SITE"/*/root/*.log; do until grep -q "certificate files reloaded" "$log"; do sleep 0.2; done; done')
    for text in (issue, trust_new, restart, give_issuing, UNTIL_AGENTS_ARE_IN):
        shell.run(text)
    assert len(before) == 6 and not before & processes(), "every program was restarted"
    for root in roots:
        for name in ("ca.pem", "issuing.pem", "issuing.key"):
            assert (root / "etc/mesh" / name).read_bytes() == (tmp_path / "repository/new-pki" / name).read_bytes()


def renew_the_issuing_ca(shell, tmp_path, net):
    renew, reissue = commands("docs/admin/certificates.md", "Renew the issuing CA")
    pki = tmp_path / "repository/new-pki"
    before = (pki / "issuing.pem").read_text()
    shell.run(with_addresses(renew + reissue, net).replace("DIR", pki.name))
    issuing = (pki / "issuing.pem").read_text()
    assert issuing != before
    hosts = [tmp_path / f"site/{net}.{number}/root/etc/mesh" for number in (1, 2, 3)]
    for chain in [*(host / "issuing.pem" for host in hosts), hosts[0] / "use1-a.pem", pki / "ann.pem"]:
        assert issuing in chain.read_text(), chain
    shell.run(f"cp new-pki/ann.pem new-pki/ann.key ~/.config/mesh/\n{UNTIL_AGENTS_ARE_IN}")


def fill(draft):
    """Fills the placeholders, as a person would."""
    if not draft.exists():
        return
    text = draft.read_text()
    for region in ("us-east-1", "us-west-2"):
        text = text.replace(f'"<fence security group in {region}>"', f"sg-closed-{region}")
    draft.write_text(text.replace('"<DNS name of the load balancer in us-west-2>"', "shop-prod-dr-alb.us-west-2.elb.amazonaws.com"))
