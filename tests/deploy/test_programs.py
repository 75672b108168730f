"""What the containers do, without containers: the files of a secret, and configurations that the daemons accept."""

import json
import os
import re
import shutil
import subprocess

import pytest

from test_install import SHIMS

# What gcr.io/distroless/cc-debian12 has.
LIBRARIES = {"linux-vdso.so.1", "libc.so.6", "libm.so.6", "libgcc_s.so.1", "libpthread.so.0", "libdl.so.2", "librt.so.1"}

PROGRAMS = [
    ("mesh-coordinator", "coordinator", "coordinator-1", ["--san", "10.1.0.10"]),
    ("mesh-agent", "agent", "use1-a", []),
]


@pytest.mark.parametrize("daemon, role, name, san", PROGRAMS)
def test_a_packed_secret_becomes_files_that_the_daemon_accepts(deploy, program, tmp_path, daemon, role, name, san):
    pki, host = tmp_path / "pki", tmp_path / "host"
    program("meshctl", "admin", "pki", "init", "--dir", pki, "--mesh", "prod")
    issue = ["admin", "pki", "issue", "--dir", pki, "--role", role, "--region", "us-east-1", "--name", name]
    program("meshctl", *issue, "--out", tmp_path, *san)
    config = (deploy / "ecs" / f"{role}.toml").read_text()
    member = '{ id = 1, address = "10.1.0.10:7001", region = "us-east-1" }'
    for placeholder, value in [
        ("MESH", "prod"), ("NODE_ID", "1"), ("REGION", "us-east-1"), ("ADDRESS", "10.1.0.10"), ("INITIAL_MEMBERS", member),
        ("COORDINATORS", '"10.1.0.10:7001"'), ("NAME", name), ("/var/lib/mesh/", f"{host}/"),
    ]:
        config = config.replace(placeholder, value)
    (tmp_path / f"{role}.toml").write_text(config)

    files = [tmp_path / f"{role}.toml", tmp_path / f"{name}.pem", tmp_path / f"{name}.key", pki / "ca.pem"]
    if role == "coordinator":
        files += [pki / "issuing.pem", pki / "issuing.key"]
    secret = program("meshctl", "admin", "pki", "pack", *files)
    unpacked = program("meshctl", "admin", "pki", "unpack", "--out", host / "config", env={**os.environ, "MESH_FILES": secret})
    assert f"{role}.toml" in unpacked
    program(daemon, "--config", host / "config" / f"{role}.toml", "--check-config")


class Container:
    """Unpacks secrets to one disk."""

    def __init__(self, program, disk):
        self.program, self.disk = program, disk

    def unpack(self, files, code=0):
        env = {**os.environ, "MESH_FILES": json.dumps(files)}
        return self.program("meshctl", "admin", "pki", "unpack", "--out", self.disk, env=env, code=code)


def issued(program, directory, hours, mesh="prod"):
    """The files of an agent's secret, from the authority in `directory`."""
    if not directory.exists():
        program("meshctl", "admin", "pki", "init", "--dir", directory, "--mesh", mesh)
    issue = ["admin", "pki", "issue", "--dir", directory, "--role", "agent", "--region", "us-east-1", "--name", "use1-a", "--hours", hours]
    program("meshctl", *issue)
    return {name: (directory / name).read_text() for name in ("use1-a.pem", "use1-a.key", "ca.pem")}


def test_a_renewed_certificate_outlives_the_container_and_the_configuration_follows_the_secret(program, tmp_path):
    container, pki = Container(program, tmp_path / "disk"), tmp_path / "pki"
    secret = issued(program, pki, 1)
    container.unpack({**secret, "agent.toml": "old"})
    renewed = issued(program, pki, 2)
    for name in ("use1-a.pem", "use1-a.key"):
        (container.disk / name).write_text(renewed[name])
    assert "use1-a.pem  kept" in container.unpack({**secret, "agent.toml": "new"})
    contents = {path.name: path.read_text() for path in container.disk.iterdir()}
    assert contents == {**renewed, "agent.toml": "new"}, "the pair stays a pair"
    assert (container.disk / "use1-a.key").stat().st_mode & 0o777 == 0o600


def test_a_certificate_of_another_authority_is_replaced_however_long_it_lasts(program, tmp_path):
    container = Container(program, tmp_path / "disk")
    container.unpack(issued(program, tmp_path / "former", 2))
    secret = issued(program, tmp_path / "new", 1)
    container.unpack(secret)
    assert {path.name: path.read_text() for path in container.disk.iterdir()} == secret


def test_nothing_is_written_outside_the_directory(program, tmp_path):
    container = Container(program, tmp_path / "disk")
    for name in ("../agent.toml", "/tmp/agent.toml", "", ".", "..", "a/b", "a/"):
        assert "is not a file name" in container.unpack({name: ""}, code=2)
    assert not container.disk.exists()


def libraries(name):
    """The libraries that a program needs; none if it is static."""
    listed = subprocess.run(["ldd", f"{os.environ['MESH_BINARIES']}/{name}"], capture_output=True, text=True, check=True)
    return {line.split()[0] for line in listed.stdout.splitlines() if ".so" in line and "ld-linux" not in line}


def test_the_programs_need_no_library_that_the_image_lacks():
    for name in ("mesh-agent", "mesh-coordinator", "meshctl"):
        assert libraries(name) <= LIBRARIES, name


@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg-deb")
def test_the_debian_package_has_what_its_units_start(deploy, tmp_path):
    build = [deploy / "debian" / "build.sh", os.environ["MESH_BINARIES"], tmp_path]
    subprocess.run(build, check=True, capture_output=True, env={**os.environ, "COMPRESSOR": "none"})
    (package,) = tmp_path.glob("mesh_*.deb")
    subprocess.run(["dpkg-deb", "-R", package, tmp_path / "root"], check=True)
    units = list((tmp_path / "root" / "usr" / "lib" / "systemd" / "system").glob("*.service"))
    assert len(units) == 3
    for unit in units:
        started = re.search(r"^ExecStart=/(\S+)", unit.read_text(), re.M).group(1)
        assert os.access(tmp_path / "root" / started, os.X_OK), unit.name
    for script in ("postinst", "prerm"):
        subprocess.run(["sh", "-n", tmp_path / "root" / "DEBIAN" / script], check=True)


@pytest.mark.skipif(shutil.which("readelf") is None, reason="needs binutils")
def test_the_tarball_installs_what_its_units_start_and_its_checksums_cover_every_file(deploy, tmp_path):
    # Without their debug information they are compressed in a fraction of the time.
    programs = tmp_path / "programs"
    programs.mkdir()
    for name in ("mesh-agent", "mesh-coordinator", "meshctl"):
        subprocess.run(["strip", "-o", programs / name, f"{os.environ['MESH_BINARIES']}/{name}"], check=True)
    build = [deploy / "tarball" / "build.sh", programs, tmp_path]
    subprocess.run(build, check=True, capture_output=True, env={**os.environ, "GZIP_LEVEL": "1"})
    (tarball,) = tmp_path.glob("mesh-*.tar.gz")
    assert tarball.name.endswith("-dynamic.tar.gz" if libraries("mesh-agent") else "-static.tar.gz")
    subprocess.run(["sha256sum", "--check", "--quiet", f"{tarball.name}.sha256"], cwd=tmp_path, check=True)
    subprocess.run(["tar", "xf", tarball], cwd=tmp_path, check=True)
    unpacked = tmp_path / tarball.name.removesuffix(".tar.gz")
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=unpacked, check=True)
    summed = {unpacked / line.split()[1] for line in (unpacked / "SHA256SUMS").read_text().splitlines()}
    assert summed == {path for path in unpacked.rglob("*") if path.is_file()} - {unpacked / "SHA256SUMS"}
    assert {unpacked / "mesh.cdx.json", unpacked / "examples" / "shop.yaml"} <= summed

    shims, root = tmp_path / "shims", tmp_path / "root"
    shims.mkdir()
    for name, text in {"useradd": "", "systemctl": "", "install": SHIMS["install"]}.items():
        (shims / name).write_text(f"#!/bin/bash\n{text}\n")
        (shims / name).chmod(0o755)
    subprocess.run([unpacked / "install.sh"], check=True, env={**os.environ, "DESTDIR": str(root), "PATH": f"{shims}:{os.environ['PATH']}"})
    units = list((root / "etc" / "systemd" / "system").glob("*.service"))
    assert len(units) == 3
    for unit in units:
        started = re.search(r"^ExecStart=/(\S+)", unit.read_text(), re.M).group(1)
        assert os.access(root / started, os.X_OK), unit.name
