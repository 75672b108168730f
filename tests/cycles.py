#!/usr/bin/env python3
"""Fails if the top-level modules of a crate import each other, directly or through others.

It reads `crate::` and `super::` paths, and follows what the crate's root re-exports. Comments and test code do not count.
Usage, from the repository's root: tests/cycles.py [--graph] [CRATE_DIRECTORY ...]
"""

import re
import sys
from pathlib import Path

CRATES = [
    "agent",
    "cli",
    "coordinator",
    "crates/copy",
    "crates/core",
    "crates/kinds",
    "crates/manifest",
    "crates/model",
    "crates/provider-api",
    "crates/providers",
    "crates/runbook",
    "crates/runtime",
    "crates/view",
    "proto",
]

ROOTS = ["src/lib.rs", "src/main.rs", "provider.rs"]

# Modules that only group others. Their members must not import each other, either.
GROUPS = {"crates/core": {"agent", "controller", "policy"}}

NOT_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|\bb?r(#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.S)
TEST_MODULE = re.compile(r"#\[cfg\(test\)\]\s*(?:#\[.*\]\s*)?(?:pub\S* )?mod (\w+);")
TOKEN = re.compile(r"#\[cfg\(test\)\]|\w+|::|\S")


def tokens(file):
    """The words and signs of a file with their lines, without items that only tests compile."""
    text = NOT_CODE.sub(lambda result: "\n" * result[0].count("\n"), file.read_text())
    depth = None  # Of brackets, inside such an item.
    for line, row in enumerate(text.split("\n"), 1):
        for token in TOKEN.findall(row):
            if depth is not None:
                depth += (token in "([{") - (token in ")]}")
                if depth >= 0:
                    depth = None if depth == 0 and token in ";}" else depth
                    continue
                depth = None
            if token == "#[cfg(test)]":
                depth = 0
            else:
                yield token, line


def expand(words, at, path):
    """All paths in the tree that starts at `at` (`a::{b, c::d as e}`), each with the name it gets, and the tree's end."""
    while words[at] != "{":
        path = path if words[at] == "self" else [*path, words[at]]
        if words[at + 1] == "as":
            return [(path, words[at + 2])], at + 3
        if words[at + 1] != "::":
            return [(path, words[at])], at + 1
        at += 2
    result, at = [], at + 1
    while words[at] != "}":
        more, at = expand(words, at, path)
        result += more
        at += words[at] == ","
    return result, at + 1


def paths(file, module):
    """Every path from the crate's root that this module and those in it name, with the module, file and line."""
    words, lines = zip(*tokens(file), ("", 0))
    inline, depth, at = [], 0, 0
    while words[at]:
        here = module + [name for name, _ in inline]
        if words[at] == "mod" and words[at + 2] == "{":
            inline.append((words[at + 1], depth))
        elif (words[at] in ("crate", "super") and words[at + 1] == "::") or (not here and words[at - 1] == "use"):
            result, end = expand(words, at, here)
            for path, name in result:
                absolute = []
                for part in path:
                    absolute = [] if part == "crate" else absolute[:-1] if part == "super" else [*absolute, part]
                yield here, absolute, name, f"{file}:{lines[at]}"
            at = end
            continue
        depth += (words[at] == "{") - (words[at] == "}")
        if words[at] == "}" and inline and inline[-1][1] == depth:
            inline.pop()
        at += 1
    if not module and file.stem == "provider":
        # The folders of the kinds also hold files of another crate.
        for child in sorted(file.parent.glob("*/provider.rs")):
            yield from paths(child, [child.parent.name, "provider"])
        return
    # By files, not by `mod` lines: macros declare modules, too.
    left_out = {"lib", "main", *TEST_MODULE.findall(file.read_text())}
    for child in sorted((file.with_suffix("") if module else file.parent).glob("*.rs")):
        if child.stem not in left_out:
            yield from paths(child, [*module, child.stem])


def imports(crate):
    """For each top-level module, the modules that it imports, and where."""
    root = next(file for file in (Path(crate, name) for name in ROOTS) if file.exists())
    result = [each for each in paths(root, []) if each[1]]
    exported = {name: path[0] for here, path, name, _ in result if not here}
    graph = {}
    for here, path, _, location in result:
        target = exported.get(path[0], path[0])
        if here and target != here[0]:
            graph.setdefault(here[0], {}).setdefault(target, []).append(f"{location}: {'::'.join(path)}")
        elif target in GROUPS.get(crate, ()) and len(here) > 1 < len(path) and here[1] != path[1]:
            member, other = "::".join(here[:2]), "::".join(path[:2])
            graph.setdefault(member, {}).setdefault(other, []).append(f"{location}: {'::'.join(path)}")
    return graph


def shortest_cycle(graph, start):
    chains, visited = [[start]], set()
    for chain in chains:
        for target in sorted(graph.get(chain[-1], {})):
            if target == start:
                return chain
            if target not in visited:
                visited.add(target)
                chains.append([*chain, target])
    return None


def main(arguments):
    failed = False
    for crate in [each for each in arguments if each != "--graph"] or CRATES:
        graph = imports(crate)
        if "--graph" in arguments:
            for module in sorted(graph):
                print(f"{crate}: {module} -> {' '.join(sorted(graph[module]))}")
        cycles = filter(None, (shortest_cycle(graph, module) for module in sorted(graph)))
        for cycle in {frozenset(cycle): cycle for cycle in cycles}.values():
            failed = True
            print(f"{crate}: import cycle: {' -> '.join([*cycle, cycle[0]])}", file=sys.stderr)
            for module, target in zip(cycle, [*cycle[1:], cycle[0]]):
                print(f"  {graph[module][target][0]}", file=sys.stderr)
    return failed


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
