"""Prints the test targets that can have a test whose ID contains a name.

Usage: python3 test_targets.py NAME
       python3 test_targets.py --check < TEST_IDS

Each line has a target's ID and cargo's flag for it, such as `acemq/faults --test=faults`.
Only a compiled target can list its tests, so this reads names from the source.
`--check` fails if it would miss the target of a given test.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

MODULE = re.compile(r"\bmod (\w+)")
# A test is not public, and is no method.
FUNCTION = re.compile(
    r"^ *(?:pub\(super\) )?(?:async )?fn (\w+)(?:<|\((?!&))", re.MULTILINE
)
# A macro outside a function can name tests after its arguments.
MACRO_ARGUMENTS = re.compile(r"^ {0,4}(?!assert)\w+! ?[({]([^{};]*)", re.MULTILINE)
MODULE_PATH = re.compile(r'#\[path = "([^"]+\.rs)"\]')
# With the `::` around each segment, because a name can begin or end inside one.
SEGMENT = re.compile(r"(?=((?:^|::)[^:]+(?:::|$)))")


class Target(NamedTuple):
    id: str
    flag: str
    # Every possible segment of a test's ID, as `::a::b::`.
    segments: str

    def can_match(self, name: str) -> bool:
        return all(segment in self.segments for segment in SEGMENT.findall(name))


def sources(root: Path) -> list[Path]:
    text = root.read_text(encoding="utf-8")
    files = [root, *(root.parent / path for path in MODULE_PATH.findall(text))]
    if root.stem in ("lib", "main"):
        folders = [root.parent]
    else:
        folders = [root.parent / module for module in MODULE.findall(text)]
    folders += [file.parent for file in files if file.stem == "mod"]
    return files + [file for folder in folders for file in folder.rglob("*.rs")]


def declared_names(root: Path) -> set[str]:
    text = "\n".join(file.read_text(encoding="utf-8") for file in sources(root))
    arguments = " ".join(MACRO_ARGUMENTS.findall(text))
    return {*MODULE.findall(text), *FUNCTION.findall(text), *re.findall(r"\w+", arguments)}


def test_targets() -> Iterator[Target]:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    for package in json.loads(subprocess.check_output(command))["packages"]:
        for target in package["targets"]:
            if not target["test"]:
                continue
            kind = target["kind"][0]
            id_ = f"{package['name']}/{target['name'] if kind == 'test' else 'unit'}"
            flag = "--lib" if kind == "lib" else f"--{kind}={target['name']}"
            names = declared_names(Path(target["src_path"]))
            yield Target(id_, flag, "::".join(["", id_, *names, ""]))


def check(tests: list[str], targets: list[Target]) -> None:
    for test in tests:
        if not any(target.can_match(test) for target in targets):
            sys.exit(f"./test NAME cannot find {test}; extend scripts/test_targets.py")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if sys.argv[1] == "--check":
        check(sys.stdin.read().split(), list(test_targets()))
    else:
        for target in test_targets():
            if target.can_match(sys.argv[1]):
                print(target.id, target.flag)
