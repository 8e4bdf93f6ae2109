"""Measure qdmanage send, receive and create with many lines of input.

This is the part "lines" of queues.py; docs/reference/details/performance.md describes the method.
"""

import filecmp
import itertools
import json
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import distance
import peers
from stopwatch import Result, medians, time_job

# The number of lines, and the bytes of each.
INPUTS = ((10_000, 100), (100_000, 100), (1_000, 100_000))
# The numbers of queues to create, and the round trips to the router in milliseconds.
QUEUES = (1_000, 10_000)
TRIPS = (0, 80)


@dataclass(frozen=True)
class Bench:
    """A running router, and the qdmanage that is timed against it."""

    host: peers.Host
    tool: Path
    port: int
    pid: int

    @property
    def output(self) -> Path:
        return self.host.folder / "output"

    def run(self, source: Path, arguments: str) -> Result:
        command = (str(self.tool), "-b", f"127.0.0.1:{self.port}", "-t60", *arguments.split())
        with source.open() as stdin, self.output.open("w") as stdout:
            return time_job(self.pid, lambda: subprocess.run(command, stdin=stdin, stdout=stdout, check=True))


@contextmanager
def new_router(router: Path, trip: int = 0) -> Iterator[Bench]:
    """Start a router, behind a link with that round trip in milliseconds."""
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="lines"))
        host = peers.Host(Path(folder), cleanup)
        port, pid = peers.serve_qdrouter(host, router, "bench", [])
        if trip:
            flags = f"-to={port}", f"-trip={trip}ms"
            port = int(
                distance.Program(host, peers.BIN / "longlink", *flags).ask("port")
            )
        yield Bench(host, router.with_name("qdmanage"), port, pid)


def measure(router: Path, scale: float) -> dict[str, Result]:
    """Run each job once, with the qdmanage in the router's directory."""
    results = {}
    with new_router(router) as bench:
        for full, size in INPUTS:
            count = max(1, round(full * scale))
            text = "".join(f"{i:0{size}}\n" for i in range(count))
            lines = bench.host.write("in", text)
            for job in ("send --stdin --durable", f"receive --count {count}"):
                name = f"{job.split()[0]}, {count:,} lines of {size:,} bytes"
                results[name] = bench.run(lines, job + " durable")
            if not filecmp.cmp(lines, bench.output, shallow=False):
                raise SystemExit("The received lines differ from those sent.")

    for full, trip in itertools.product(QUEUES, TRIPS):
        queues = [{"name": f"q{i}"} for i in range(max(1, round(full * scale)))]
        with new_router(router, trip) as bench:
            results[f"create, {len(queues):,} queues at {trip} ms"] = bench.run(
                bench.host.write("in", json.dumps(queues)),
                "create --type queue --stdin",
            )
    return results


def compare(runs: int, scale: float, other: str) -> None:
    """Print the medians of alternating runs of this build and, if given, another."""
    print(f"qdmanage with a durable queue. Medians of {runs} alternating runs.")
    builds = {"this": peers.BIN / "qdrouterd"}
    if other:
        builds["other"] = Path(other).resolve()
    results: dict[tuple[str, str], list[Result]] = defaultdict(list)
    for _ in range(runs):
        for build, router in builds.items():
            for job, result in measure(router, scale).items():
                results[job, build].append(result)
    for (job, build), series in sorted(results.items()):
        seconds, tool, served = medians(series)
        print(
            f"{job:38} {build:5} {seconds:6.2f} s; "
            f"CPU of the tool {tool:5.2f} s, of the router {served:5.2f} s"
        )
