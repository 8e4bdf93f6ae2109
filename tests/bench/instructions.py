#!/usr/bin/python3
"""Count the instructions that the router needs for one message, beside other commits.

Timings hide changes below a tenth, and these counts do not depend on the machine's load.
Each case is a Go benchmark that runs twice under Valgrind, with two numbers of messages.
The difference leaves out the start and the end. The kernel's instructions are not counted.
"""

import argparse
import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from builds import ROOT, go, source_of

READ = 64  # the messages in one read of the router's benchmarks
SHOWN_FUNCTIONS = 30


@dataclass(frozen=True)
class Case:
    package: str
    benchmark: str
    iterations: int = 300  # of the shorter run
    messages: int = READ  # in one iteration


CASES = {
    "unsettled": Case("router", "Forward/1x1"),
    "presettled": Case("router", "Forward/1x1settled"),
    "anonymous": Case("router", "Forward/anonymous"),
    "multicast": Case("router", "Forward/multicast10", 50),
    "link-route": Case("router", "Routed/unsettled"),
    "beside-tap": Case("router", "Tapped/another_address"),
    "queue": Case("server", "Queue", 30_000, 1),
}


@cache
def compile_benchmarks(source: Path, package: str) -> Path:
    program = source / "bin" / f"{package}.bench"
    go(source, "test", "-c", "-vet=off", "-o", program, f"./{package}")
    return program


def count(program: Path, case: Case, iterations: int) -> Counter[str]:
    """Run a benchmark, and return its instructions by function. It has none if the commit lacks it."""
    parts = f"Benchmark{case.benchmark}".split("/")
    pattern = "/".join(f"^{part}$" for part in parts)
    with tempfile.NamedTemporaryFile("r") as report:
        valgrind = ["valgrind", "-q", "--tool=cachegrind", "--cache-sim=no"]
        run = subprocess.run(
            [
                *valgrind,
                f"--cachegrind-out-file={report.name}",
                program,
                "-test.run=^$",
                f"-test.bench={pattern}",
                f"-test.benchtime={iterations}x",
            ],
            # Idle processors would spin, and signals would interrupt Valgrind.
            env={**os.environ, "GOMAXPROCS": "1", "GODEBUG": "asyncpreemptoff=1"},
            capture_output=True,
            text=True,
            check=False,
        )
        if run.returncode != 0:
            raise SystemExit(f"{case.benchmark} has failed:\n{run.stdout}{run.stderr}")
        counts: Counter[str] = Counter()
        function = ""
        for line in report if "ns/op" in run.stdout else ():
            if line.startswith("fn="):
                function = re.sub(r"\[.*\]", "", line[3:].strip())
            elif line[0].isdigit():
                counts[function] += int(line.split()[1])
        return counts


def per_message(source: Path, case: Case) -> dict[str, float]:
    program = compile_benchmarks(source, case.package)
    short, long = (count(program, case, n * case.iterations) for n in (1, 3))
    messages = 2 * case.iterations * case.messages
    return {name: (long[name] - short[name]) / messages for name in long | short}


def print_differences(ours: dict[str, float], other: dict[str, float]) -> None:
    """Print the functions whose counts differ most. A function includes those inlined in it."""
    rows = [(ours.get(f, 0), other.get(f, 0), f) for f in ours | other]
    rows.sort(key=lambda row: -abs(row[0] - row[1]))
    for here, there, function in rows[:SHOWN_FUNCTIONS]:
        print(f"  {here - there:+9.1f} {here:9.1f}  {function}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", help=f"any of {', '.join(CASES)} (default: all)")
    add(
        "--commit",
        action="append",
        help='compare with this commit; may be repeated (default: "release", the last release)',
    )
    add(
        "--functions",
        action="store_true",
        help="list the functions that differ most from the first of those commits",
    )
    options = parser.parse_intermixed_args()
    if unknown := [name for name in options.cases if name not in CASES]:
        parser.error(f"not a case: {', '.join(unknown)}")
    if not shutil.which("valgrind"):
        raise SystemExit("Install valgrind.")
    commits = options.commit or ["release"]
    sources = [ROOT, *map(source_of, commits)]
    print(f"{'':12}{'ours':>10}" + "".join(f"{name:>20}" for name in commits))
    for name in options.cases or CASES:
        counts = [per_message(source, CASES[name]) for source in sources]
        ours, *others = (sum(c.values()) for c in counts)
        cells = (f"{n:,.0f} ({n / ours:.3f})" if n else "-" for n in others)
        row = f"{name:12}{ours:10,.0f}" + "".join(f"{cell:>20}" for cell in cells)
        print(row, flush=True)
        if options.functions:
            print_differences(counts[0], counts[1])


if __name__ == "__main__":
    main()
