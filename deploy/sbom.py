#!/usr/bin/env python3
"""Lists what the programs are built from, as CycloneDX 1.6: `deploy/sbom.py > mesh.cdx.json`.

It reads Cargo.lock and the manifests of this repository, and nothing else: the same commit gives the same bytes. Crates that
only tests need are left out; those that only another operating system needs are not.
"""

import json
import pathlib
import sys
import tomllib
import uuid

ROOT = pathlib.Path(__file__).resolve().parents[1]
PROGRAMS = ["mesh-agent", "mesh-coordinator", "meshctl"]


def own_manifests():
    """Of each crate of this repository, by its name."""
    workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
    manifests = [tomllib.loads((ROOT / member / "Cargo.toml").read_text()) for member in workspace["members"]]
    return {manifest["package"]["name"]: manifest for manifest in manifests}


def only_for_tests(manifest):
    return set(manifest.get("dev-dependencies", {})) - set(manifest.get("dependencies", {})) - set(manifest.get("build-dependencies", {}))


class Lock:
    def __init__(self):
        self.packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.own = own_manifests()

    def find(self, expected):
        """Cargo.lock names a version only where there are several."""
        name, *version = expected.split()
        (package,) = [item for item in self.packages if item["name"] == name and (not version or item["version"] == version[0])]
        return package

    def needs(self, package):
        tests = only_for_tests(self.own[package["name"]]) if package["name"] in self.own else set()
        return [self.find(item) for item in package.get("dependencies", []) if item.split()[0] not in tests]


def url(package):
    return f"pkg:cargo/{package['name']}@{package['version']}"


def component(package):
    described = {
        "type": "application" if package["name"] in PROGRAMS else "library",
        "bom-ref": url(package),
        "name": package["name"],
        "version": package["version"],
        "purl": url(package),
    }
    if "checksum" in package:
        described["hashes"] = [{"alg": "SHA-256", "content": package["checksum"]}]
    return described


def main():
    lock = Lock()
    reached, left = {}, [lock.find(name) for name in PROGRAMS]
    while left:
        package = left.pop()
        if url(package) not in reached:
            reached[url(package)] = package
            left.extend(lock.needs(package))
    packages = [reached[item] for item in sorted(reached)]
    version = lock.find("meshctl")["version"]
    mesh = {"type": "application", "bom-ref": "mesh", "name": "mesh", "version": version}
    depends = [{"ref": "mesh", "dependsOn": sorted(url(lock.find(name)) for name in PROGRAMS)}]
    depends += [{"ref": url(item), "dependsOn": sorted({url(needed) for needed in lock.needs(item)})} for item in packages]
    components = [component(package) for package in packages]
    serial = uuid.uuid5(uuid.NAMESPACE_URL, json.dumps(components))
    sbom = {
        "$schema": "http://cyclonedx.org/schema/bom-1.6.schema.json",
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "serialNumber": f"urn:uuid:{serial}",
        "version": 1,
        "metadata": {"component": mesh},
        "components": components,
        "dependencies": depends,
    }
    json.dump(sbom, sys.stdout, indent=1)
    print()


if __name__ == "__main__":
    main()
