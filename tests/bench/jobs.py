"""Measure an operator's jobs on a deep queue and among many queues, at two sizes.

This is the part "jobs" of queues.py; docs/reference/details/performance.md describes the method.
"""

import signal
import subprocess
import tempfile
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import peers
from stopwatch import Result, medians, time_job

# The smaller size of each group of jobs. The larger is ten times that.
MESSAGES = 30_000
QUEUES = 1_000

# A job's name, and a function that runs it.
Job = tuple[str, Callable[[], object]]


@dataclass(frozen=True)
class Router:
    host: peers.Host
    program: Path
    port: int
    pid: int

    @classmethod
    def start(cls, host: peers.Host, program: Path, more: list[peers.Section]) -> "Router":
        return cls(host, program, *peers.serve_qdrouter(host, program, "bench", more))

    def command(self, tool: str, *arguments: object) -> list[str]:
        bus = "-b", f"127.0.0.1:{self.port}", "-t100"
        return [str(part) for part in (self.program.with_name(tool), *bus, *arguments)]

    def tool(self, tool: str, *arguments: object) -> Callable[[], object]:
        """Return a function that runs a tool from the router's directory."""
        return partial(peers.run, *self.command(tool, *arguments))

    def load(self, *arguments: object) -> Callable[[], object]:
        *options, address = map(str, arguments)
        return partial(peers.run, peers.BIN / "amqpload", *options, f"127.0.0.1:{self.port}", address)

    def time(self, job: Callable[[], object]) -> Result:
        return time_job(self.pid, job)


def deep_queue(host: peers.Host, program: Path, count: int) -> Iterator[tuple[str, Result]]:
    router = Router.start(host, program, [])
    traffic = router.load("-durable", "-count", count, "other")
    jobs: list[Job] = [
        ("fill", router.load("-durable", "-receivers", 0, "-count", count, "durable")),
        ("browse with a selector", router.tool("qdmanage", "browse", "durable", "selector=a = 'b'")),
        ("qdstat --why", router.tool("qdstat", "--why", "durable")),
        ("send and receive", traffic),
        ("backup", router.tool("qdcluster", "--backup", host.folder / "backup")),
        ("move", router.tool("qdmanage", "move", "--name", "durable", "to=other")),
        ("purge", router.tool("qdmanage", "purge", "--name", "other")),
    ]
    for name, job in jobs:
        yield name, router.time(job)
    with subprocess.Popen(
        router.command("qdstat", "--tap", "other"),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    ) as tap:
        note = next(iter(tap.stderr or ()), b"")
        if not note.startswith(b"Tapping"):
            raise peers.PeerError(f"the tap has not begun: {note!r}")
        yield "send and receive, tapped", router.time(traffic)
        tap.send_signal(signal.SIGINT)


def many_queues(host: peers.Host, program: Path, count: int) -> Iterator[tuple[str, Result]]:
    web = peers.free_port()
    sections: list[peers.Section] = [("queue", {"name": f"q{i}"}) for i in range(count)]
    sections.append(("listener", {"host": "127.0.0.1", "port": web, "http": "yes"}))
    router = Router.start(host, program, sections)
    router.load("-count", 1, f"q{count - 1}")()  # waits until the queues are in service
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def reload() -> None:
        with (host.folder / "qdrouterd.conf").open("a") as file:
            file.write("queue {\n  name: added\n}\n")
        peers.run(program, "--reload", str(router.pid))

    one = "--type", "queue", "--name"
    jobs: list[Job] = [
        ("qdstat --queues", router.tool("qdstat", "--queues", "--limit", count)),
        ("qdstat --queues --json", router.tool("qdstat", "--queues", "--json", "--limit", count)),
        ("qdstat --doctor", router.tool("qdstat", "--doctor")),
        ("qdstat --why", router.tool("qdstat", "--why", "q0")),
        ("qdmanage query", router.tool("qdmanage", "query", "--type", "queue")),
        ("qdmanage export", router.tool("qdmanage", "export")),
        ("qdmanage create", router.tool("qdmanage", "create", *one, "created")),
        ("qdmanage update", router.tool("qdmanage", "update", *one, "q0", "maxCount=9")),
        ("qdmanage delete", router.tool("qdmanage", "delete", *one, "created")),
        ("/metrics", lambda: direct.open(f"http://127.0.0.1:{web}/metrics").read()),
        ("qdrouterd --check", lambda: peers.run(program, "--check", "-c", host.folder / "qdrouterd.conf")),
        ("reload with one more queue", reload),
    ]
    for name, job in jobs:
        yield name, router.time(job)


def compare(runs: int, scale: float, other: str) -> None:
    """Print the medians of alternating runs of this build and, if given, another."""
    print(f"Milliseconds: elapsed (CPU of the tool, of the router). Medians of {runs} alternating runs.")
    builds = {"this": peers.BIN / "qdrouterd"}
    if other:
        builds["other"] = Path(other).resolve()
    for group, full, noun in (deep_queue, MESSAGES, "messages"), (many_queues, QUEUES, "queues"):
        small = max(1, round(full * scale))
        results: dict[str, dict[tuple[str, int], list[Result]]] = defaultdict(lambda: defaultdict(list))
        for _ in range(runs):
            for count in small, 10 * small:
                for build, program in builds.items():
                    with ExitStack() as cleanup:
                        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="jobs"))
                        for job, result in group(peers.Host(Path(folder), cleanup), program, count):
                            results[job][build, count].append(result)
        print(f"{'':34}{f'{small:,} {noun}':>24}{f'{10 * small:,} {noun}':>24}")
        for job, series in results.items():
            for build in builds:
                print(f"{job:28} {build:5}" + "".join(f"{cell(series[build, n]):>24}" for n in (small, 10 * small)))


def cell(series: list[Result]) -> str:
    seconds, tool, served = medians(series)
    return f"{1000 * seconds:,.0f} ({1000 * tool:,.0f}, {1000 * served:,.0f})"
