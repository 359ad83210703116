"""Builds the workspace's tests and runs one tier of them. Called by ./test.

Unlike `cargo test`, this does not count a test as passed when it returned early for lack
of a server. The tests of a binary share one process, and so can share private servers.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

TIERS = ["quick", "default", "all"]
RULES = Path(__file__).with_name("tiers.txt")
# Every tier selects the same packages and features, so they share one build.
CARGO_TEST = ["cargo", "test", "--workspace", "--all-features"]
SUMMARY = re.compile(r"test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored")
LEFT_OUT = re.compile(r"LEFT OUT: (.+?) needs .*")
# Binaries at a time, by tier. The fault tests of "all" need the CPU for their brokers.
JOBS = {"quick": 2, "default": 2, "all": 1}
# These start first, so that the run does not end with one of them alone.
SLOWEST = [
    "acemq/behaviour",
    "acemq/faults",
    "acemq-cli/program",
    "acemq/unit",
    "acemq-sql/outbox",
    "crash/crash",
    "examples/order_flow",
]
PRINTING = threading.Lock()


@dataclass
class Binary:
    """A test executable. Its label is PACKAGE_DIRECTORY/TARGET, such as acemq/faults."""

    label: str
    path: str
    package: Path
    environment: dict[str, str]
    tests: list[str]


@dataclass
class Harness:
    """A command that runs tests and prints libtest's report."""

    label: str
    command: list[str]
    directory: Path
    environment: dict[str, str]


def package_environments() -> dict[str, dict[str, str]]:
    """The environment of each package's tests, by package ID. Most of it is cargo's."""
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    return {
        package["id"]: {
            # Spares tests a call to cargo, which would wait for the checks of --all.
            "ACEMQ_TEST_EXAMPLES_BUILT": "1",
            "CARGO_MANIFEST_DIR": str(Path(package["manifest_path"]).parent),
            "CARGO_PKG_LICENSE": package["license"] or "",
            "CARGO_PKG_NAME": package["name"],
            "CARGO_PKG_VERSION": package["version"],
        }
        for package in json.loads(subprocess.check_output(command))["packages"]
    }


def build() -> list[Binary]:
    command = [*CARGO_TEST, "--no-run", "--message-format=json-render-diagnostics"]
    environments = package_environments()
    binaries = []
    for line in subprocess.check_output(command, text=True).splitlines():
        artifact = json.loads(line)
        path = artifact.get("executable")
        if not path or not artifact["profile"]["test"]:
            continue
        target, package = artifact["target"], Path(artifact["manifest_path"]).parent
        name = target["name"] if target["kind"] == ["test"] else "unit"
        listing = subprocess.check_output([path, "--list"], text=True)
        tests = re.findall(r"^(.+): test$", listing, re.MULTILINE)
        env = environments[artifact["package_id"]]
        binaries.append(Binary(f"{package.name}/{name}", path, package, env, tests))
    rank = {label: index for index, label in enumerate(SLOWEST)}
    return sorted(binaries, key=lambda b: (rank.get(b.label, len(rank)), b.label))


def tests_of_tier(tier: str, ids: list[str]) -> set[str]:
    """Applies tiers.txt. A rule that matches no test is an error, so none goes stale."""
    lowest = dict.fromkeys(ids, 0)
    for number, line in enumerate(RULES.read_text().splitlines(), 1):
        words = line.partition("#")[0].split()
        if not words:
            continue
        if len(words) != 2 or words[0] not in TIERS:
            sys.exit(f"{RULES}:{number}: expected {'|'.join(TIERS)} and a pattern")
        matches = [test for test in ids if fnmatchcase(test, words[1])]
        if not matches:
            sys.exit(f"{RULES}:{number}: no test matches {words[1]}")
        lowest.update(dict.fromkeys(matches, TIERS.index(words[0])))
    return {test for test in ids if lowest[test] <= TIERS.index(tier)}


def say(text: str) -> None:
    with PRINTING:
        print(text, flush=True)


def run(harness: Harness, verbose: bool) -> Counter[str]:
    """Runs a libtest harness, prints its failures and counts its results."""
    started = time.monotonic()
    lines = []
    with tempfile.TemporaryFile("w+", errors="replace") as stderr:
        with subprocess.Popen(
            harness.command,
            cwd=harness.directory,
            env={**os.environ, **harness.environment},
            stdout=subprocess.PIPE,
            stderr=stderr,
            errors="replace",
        ) as process:
            for line in process.stdout or ():
                lines.append(line)
                is_progress = line.startswith("test ") and not SUMMARY.match(line)
                if is_progress and (verbose or " ... ok" not in line):
                    say(f"test {harness.label}::{line.removeprefix('test ').rstrip()}")
        stderr.seek(0)
        errors = stderr.read()

    output = "".join(lines)
    counts: Counter[str] = Counter()
    for passed, failed, ignored in SUMMARY.findall(output):
        counts.update(passed=int(passed), failed=int(failed), ignored=int(ignored))
    left_out = set(LEFT_OUT.findall(errors))
    left_out -= set(re.findall(r"test (\S+) \.\.\. FAILED", output))
    counts.update(passed=-len(left_out), ignored=len(left_out))
    if os.environ.get("ACEMQ_TEST_NO_SERVERS"):
        errors = LEFT_OUT.sub("", errors)
    report = [errors.strip()]
    if process.returncode != 0 or not SUMMARY.search(output):
        report.append("".join(line for line in lines if not line.startswith("test ")))
        report.append(f"{harness.command[0]} exited with status {process.returncode}")
        # A crash or a compile error prints no summary.
        counts["failed"] = max(counts["failed"], 1)
    report.append(f"{harness.label}: {describe(counts, started)}")
    say("\n".join(filter(None, report)))
    return counts


def describe(counts: Counter[str], started: float) -> str:
    return (
        f"{'FAILED' if counts['failed'] else 'ok'}. {counts['passed']} passed; "
        f"{counts['failed']} failed; {counts['ignored']} ignored; "
        f"finished in {time.monotonic() - started:.1f}s"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tier", choices=TIERS)
    parser.add_argument("names", nargs="*", help="run tests whose ID contains a name")
    parser.add_argument("--times", action="store_true", help="print each test's time")
    options = parser.parse_args()

    binaries = build()
    ids = [f"{binary.label}::{test}" for binary in binaries for test in binary.tests]
    selected = tests_of_tier(options.tier, [*ids, "doctests"])
    for name in options.names:
        if not any(name in test for test in selected):
            sys.exit(f"no test matches {name}")
    if options.names:
        selected = {t for t in selected if any(name in t for name in options.names)}

    harnesses = []
    for binary in binaries:
        tests = [t for t in binary.tests if f"{binary.label}::{t}" in selected]
        if not tests:
            continue
        command = [binary.path, "--exact", *tests]
        environment = dict(binary.environment)
        if options.times:
            command += ["-Zunstable-options", "--report-time"]
            environment["RUSTC_BOOTSTRAP"] = "1"
        harnesses.append(Harness(binary.label, command, binary.package, environment))
    if "doctests" in selected:
        command = [*CARGO_TEST, "--doc", "--no-fail-fast"]
        harnesses.append(Harness("doctests", command, Path.cwd(), {}))

    verbose = options.times or bool(options.names)
    started = time.monotonic()
    jobs = int(os.environ.get("ACEMQ_TEST_JOBS") or JOBS[options.tier])
    with ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(lambda harness: run(harness, verbose), harnesses))
    total = sum(results, Counter[str]())
    failed = [h.label for h, counts in zip(harnesses, results) if counts["failed"]]

    print()
    if failed:
        print(f"Failures in: {', '.join(failed)}")
    if total["ignored"]:
        print("Ignored tests lack a server in this run, or are marked #[ignore].")
    if not options.names and options.tier != "all":
        print(f"./test --all runs {len(set(ids) - selected)} more tests.")
    print(f"test result: {describe(total, started)}")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"{' '.join(error.cmd)} exited with status {error.returncode}")
    except KeyboardInterrupt:
        sys.exit(130)
