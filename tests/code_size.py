#!/usr/bin/env python3
"""Counts the lines of product code at a git revision, and the files that name a kind outside its folder.

Tests, examples, the simulator and the demo are not product code. Comments count as lines, but not as naming a kind.
"""

import argparse
import io
import re
import subprocess
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PRODUCT = ["agent", "cli", "coordinator", "crates", "proto"]
NOT_PRODUCT = re.compile(r"/(tests|examples|fixtures|test_jobs)(/|\.rs)|^crates/(sim|demo)/")
# By convention, an inline test module is the last item of its file.
TEST_MODULE = re.compile(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod \w+ \{")
KINDS = {
    "rds": re.compile(r"(?<![A-Za-z])(rds|RDS)(?![A-Za-z])|Rds"),
    "route53": re.compile(r"route[ _]?53", re.IGNORECASE),
}
COMMENT_OR_LITERAL = re.compile(
    r"""
      //[^\n]* | /\*.*?\*/
    | '(?:\\.|[^\\'])'
    | (?P<string> \b[bc]?r(?P<hashes>\#*)".*?"(?P=hashes) | "(?:\\.|[^\\"])*" )
    """,
    re.DOTALL | re.VERBOSE,
)


def product_files(revision):
    """Yields the path and the source of each file, without its test module."""
    archive = subprocess.check_output(["git", "archive", revision, *PRODUCT], cwd=ROOT)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for file in files:
            if file.name.endswith(".rs") and not NOT_PRODUCT.search(file.name):
                yield file.name, TEST_MODULE.split(files.extractfile(file).read().decode())[0]


def identifiers(source):
    return COMMENT_OR_LITERAL.sub(" ", source)


def strings(source):
    return "\n".join(match["string"] or "" for match in COMMENT_OR_LITERAL.finditer(source))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("revision", nargs="?", default="HEAD")
    parser.add_argument("--files", action="store_true", help="list the files that name a kind")
    args = parser.parse_args()

    sources = dict(product_files(args.revision))
    print("product lines:", sum(source.count("\n") for source in sources.values()))
    for kind, name in KINDS.items():
        outside = [path for path in sources if not path.startswith(f"crates/kinds/{kind}/")]
        in_identifiers = {path for path in outside if name.search(identifiers(sources[path]))}
        in_strings = {path for path in outside if name.search(strings(sources[path]))}
        print(f"files that name {kind} outside its folder: {len(in_identifiers | in_strings)}")
        for label, paths in [("identifiers", in_identifiers), ("string literals", in_strings)]:
            print(f"  in {label}: {len(paths)}")
            if args.files:
                for path in sorted(paths):
                    print(f"    {path}")


if __name__ == "__main__":
    main()
