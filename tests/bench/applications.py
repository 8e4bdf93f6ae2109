"""Measure what common application patterns cost the servers, beside RabbitMQ 4.

This is the part "patterns" of queues.py. The load is appload; docs/reference/details/performance.md describes the method.
"""

import os
import statistics
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import peers


@dataclass(frozen=True)
class Pattern:
    title: str
    name: str  # for appload
    count: int  # operations of each client
    clients: int = 1


PATTERNS = (
    Pattern("Synchronous send, 1 producer", "synchronous", 2000),
    Pattern("Synchronous send, 50 producers", "synchronous", 400, 50),
    Pattern("Transaction, 1 worker", "transaction", 1000),
    Pattern("Transaction, 20 workers", "transaction", 200, 20),
    Pattern("Link for each message", "link", 1000),
    Pattern("Connection for each message", "connection", 500),
    Pattern("Consumer for each message", "consumer", 100),
    Pattern("Temporary queue for each request", "temporary", 500),
)

# Work that a server puts off, such as a lazy sync, belongs to the run.
SETTLE_SECONDS = 0.1


@dataclass(frozen=True)
class Cost:
    cpu: float  # seconds
    written: float  # bytes, to files and sockets


def counters(groups: Sequence[int]) -> Cost:
    """Return what all processes of these process groups have used so far."""
    nanoseconds = written = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended
            if os.getpgid(int(process.name)) in groups:
                for thread in process.glob("task/*/schedstat"):
                    nanoseconds += int(thread.read_text().split()[0])
                io = (process / "io").read_text().split()
                written += int(io[io.index("wchar:") + 1])
    return Cost(nanoseconds / 1e9, written)


def measure(broker: peers.Broker, pattern: Pattern, scale: float) -> Cost:
    """Run a pattern once, and return the cost of one operation."""
    count = max(1, round(pattern.count * scale))
    command = [
        str(peers.BIN / "appload"),
        f"-count={count}",
        f"-clients={pattern.clients}",
        f"-prefix={broker.prefix}",
        pattern.name,
        f"127.0.0.1:{broker.port}",
    ]
    readings = []
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as load:
        for _ in load.stdout or ():  # "ready" and "done"
            time.sleep(SETTLE_SECONDS)
            readings.append(counters(broker.groups))
            print(file=load.stdin, flush=True)
    if load.returncode != 0:
        raise SystemExit(f"{broker.name} did not complete: {pattern.title}")
    before, after = readings
    operations = count * pattern.clients
    return Cost(
        (after.cpu - before.cpu) / operations,
        (after.written - before.written) / operations,
    )


def supports(broker: peers.Broker, pattern: Pattern) -> bool:
    """RabbitMQ has no AMQP 1.0 transactions."""
    return pattern.name != "transaction" or not broker.name.startswith("RabbitMQ")


def measure_row(
    brokers: list[peers.Broker], pattern: Pattern, runs: int, scale: float
) -> str:
    """Return the medians of alternating runs, with each broker's CPU divided by the first's."""
    costs: dict[peers.Broker, list[Cost]] = {
        broker: [] for broker in brokers if supports(broker, pattern)
    }
    for broker in costs:
        measure(broker, pattern, scale / 4)  # warm-up
    for _ in range(runs):
        for broker, series in costs.items():
            series.append(measure(broker, pattern, scale))
    own = statistics.median(cost.cpu for cost in costs[brokers[0]])
    row = f"{pattern.title:34}"
    for broker, series in costs.items():
        cpu = statistics.median(cost.cpu for cost in series)
        written = statistics.median(cost.written for cost in series)
        ratio = f"{cpu / own:.1f} x" if broker != brokers[0] else ""
        row += f"{cpu * 1e3:8.3f} ms {written / 1e3:7.1f} kB {ratio:8}"
    return row.rstrip()


def compare(runs: int, scale: float, other: str) -> None:
    """Measure every pattern with one node and with three, and print a table for each."""
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    print(
        "CPU time and bytes written by all servers for one operation, with its consumer. "
        f"Medians of {runs} alternating runs."
    )
    for nodes, title in (1, "One broker"), (3, "Three nodes, clients at a follower"):
        with ExitStack() as cleanup:
            brokers, _ = peers.start_rivals(cleanup, nodes, other)
            names = "".join(f"   {broker.name:28}" for broker in brokers)
            print(f"\n{title:34}{names}".rstrip(), flush=True)
            for pattern in PATTERNS:
                print(measure_row(brokers, pattern, runs, scale), flush=True)
