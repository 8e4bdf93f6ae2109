"""Measure the CPU time of a lone durable send and of a topic's receipts, beside NATS JetStream.

This is the part "costs" of queues.py; docs/reference/details/performance.md describes the method.
"""

import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import applications
import peers

Start = Callable[[peers.Host], peers.Broker]


@dataclass(frozen=True)
class Job:
    name: str
    count: int  # of sent messages
    receivers: int  # each gets every message
    unsettled: int
    start_jetstream: Start


JOBS = (
    Job("A lone synchronous send", 5000, 1, 1, peers.start_synced_jetstream),
    Job("A receipt, 100 subscriptions", 3000, 100, 250, peers.start_jetstream),
    Job("A receipt, 1,000 subscriptions", 300, 1000, 250, peers.start_jetstream),
)


def start_qdrouter(job: Job, program: Path, host: peers.Host) -> peers.Broker:
    """Start a broker whose load uses a queue for one receiver, and a topic for several."""
    broker = peers.start_qdrouter(host, program=program)
    return broker if job.receivers == 1 else peers.as_topic(broker, job.receivers)


def start_rival(job: Job, host: peers.Host) -> peers.Broker:
    broker = job.start_jetstream(host)
    load = (*broker.load, f"-receivers={job.receivers}")
    return replace(broker, load=load, copies=job.receivers)


def cpu_of_run(broker: peers.Broker, job: Job, count: int) -> float:
    """Return the seconds of CPU time that the broker needs for this many messages."""
    before = applications.counters(broker.groups).cpu
    try:
        peers.measure(peers.Case(broker, "durable", 100), count, job.unsettled)
    except peers.PeerError as error:
        raise SystemExit(f"{broker.name}: {error}") from error
    time.sleep(applications.SETTLE_SECONDS)
    return applications.counters(broker.groups).cpu - before


def measure(start: Start, job: Job, count: int) -> tuple[str, float]:
    """Return the name of a new server, and its CPU time in seconds for one receipt."""
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="costs"))
        broker = start(peers.Host(Path(folder), cleanup))
        cpu_of_run(broker, job, 1)  # a warm-up
        of_subscribing = cpu_of_run(broker, job, 1)
        total = cpu_of_run(broker, job, 1 + count)
        return broker.name, (total - of_subscribing) / (count * job.receivers)


def compare(runs: int, scale: float, other: str) -> None:
    """Print the medians of alternating runs for each job."""
    programs = [peers.BIN / "qdrouterd", *([Path(other).resolve()] if other else [])]
    print(f"CPU time of the server. Medians of {runs} alternating runs.")
    for job in JOBS:
        starts: list[Start] = [partial(start_qdrouter, job, p) for p in programs]
        starts.append(partial(start_rival, job))
        costs: dict[str, list[float]] = {}
        for _ in range(runs):
            for start in starts:
                name, seconds = measure(start, job, max(1, round(job.count * scale)))
                costs.setdefault(name, []).append(seconds * 1e6)
        for name, series in costs.items():
            print(
                f"{job.name:32}{name:32}{statistics.median(series):7.1f} µs "
                f"({min(series):.1f} to {max(series):.1f})",
                flush=True,
            )
