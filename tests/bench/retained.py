"""Measure how fast a new subscriber gets a topic's retained values, beside NATS JetStream.

This is the part "retained" of queues.py; docs/reference/details/performance.md describes the method.
"""

import json
import statistics
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import peers

COUNTS = (10_000, 100_000, 1_000_000)


@dataclass(frozen=True)
class Result:
    seconds: float  # until the subscriber has all values
    longest_publish: float  # seconds that another client's publish has waited meanwhile


def load_qdrouter(host: peers.Host, count: int) -> str:
    topic = {"name": "retained", "retain": "yes", "lastValueKey": "key", "maxSize": 0}
    program = peers.BIN / "qdrouterd"
    port, _ = peers.serve_qdrouter(host, program, "bench", [("topic", topic)])
    load = (peers.BIN / "appload", f"-count={count}", "-deadline=5m")
    return peers.run(*load, "retained", f"127.0.0.1:{port}")


def load_jetstream(host: peers.Host, count: int) -> str:
    _, port, _ = peers.serve_nats(host, "")
    load = (peers.INSTALLED / "natsload", f"-count={count}", "-deadline=5m")
    return peers.run(*load, "-retained", f"127.0.0.1:{port}", "retained")


LOADS = {"qdrouter": load_qdrouter, "JetStream": load_jetstream}


def measure(load: Callable[[peers.Host, int], str], count: int) -> Result:
    """Run a load once, on a new server."""
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="retained"))
        return Result(**json.loads(load(peers.Host(Path(folder), cleanup), count)))


def compare(runs: int, scale: float) -> None:
    """Print the medians of alternating runs for each number of values."""
    print(f"A new subscriber gets all values. Medians of {runs} alternating runs.")
    for count in (max(1, round(n * scale)) for n in COUNTS):
        results: dict[str, list[Result]] = {name: [] for name in LOADS}
        for _ in range(runs):
            for name, load in LOADS.items():
                results[name].append(measure(load, count))
        for name, series in results.items():
            seconds = statistics.median(r.seconds for r in series)
            wait = statistics.median(r.longest_publish for r in series)
            print(
                f"{count:9,} values, {name:9} {seconds * 1e3:7.0f} ms; "
                f"another publisher waits at most {wait * 1e3:.0f} ms"
            )
