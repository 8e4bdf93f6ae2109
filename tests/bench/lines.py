"""Measure qdmanage send, receive and create with many lines of input.

This is the part "lines" of queues.py; docs/reference/details/performance.md describes the method.
"""

import filecmp
import json
import os
import resource
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import peers

# The number of lines, and the bytes of each.
INPUTS = ((10_000, 100), (100_000, 100), (1_000, 100_000))
QUEUES = 1_000


@dataclass(frozen=True)
class Result:
    seconds: float
    tool_cpu: float  # seconds
    router_cpu: float  # seconds


def cpu_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def cpu_of(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(router: Path, scale: float) -> dict[str, Result]:
    """Run each job once on a new router, with the qdmanage in the router's directory."""
    results = {}
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="lines"))
        host = peers.Host(Path(folder), cleanup)
        port, pid = peers.serve_qdrouter(host, router, "bench", [])
        tool = (str(router.with_name("qdmanage")), "-b", f"127.0.0.1:{port}", "-t60")
        output = host.folder / "output"

        def run(source: Path, arguments: str) -> Result:
            with source.open() as stdin, output.open("w") as stdout:
                start, used, served = time.monotonic(), cpu_of_children(), cpu_of(pid)
                command = (*tool, *arguments.split())
                subprocess.run(command, stdin=stdin, stdout=stdout, check=True)
            seconds = time.monotonic() - start
            return Result(seconds, cpu_of_children() - used, cpu_of(pid) - served)

        for full, size in INPUTS:
            count = max(1, round(full * scale))
            lines = host.write("in", "".join(f"{i:0{size}}\n" for i in range(count)))
            for job in ("send --stdin --durable", f"receive --count {count}"):
                name = f"{job.split()[0]}, {count:,} lines of {size:,} bytes"
                results[name] = run(lines, job + " durable")
            if not filecmp.cmp(lines, output, shallow=False):
                raise SystemExit("The received lines differ from those sent.")

        queues = [{"name": f"q{i}"} for i in range(max(1, round(QUEUES * scale)))]
        results[f"create, {len(queues):,} queues"] = run(
            host.write("in", json.dumps(queues)), "create --type queue --stdin"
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
        seconds = statistics.median(r.seconds for r in series)
        tool = statistics.median(r.tool_cpu for r in series)
        served = statistics.median(r.router_cpu for r in series)
        print(
            f"{job:38} {build:5} {seconds:6.2f} s; "
            f"CPU of the tool {tool:5.2f} s, of the router {served:5.2f} s"
        )
