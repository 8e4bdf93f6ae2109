"""Measure three nodes with slow syncs and a distance between them, beside RabbitMQ.

This is the part "cloud" of queues.py. The program in slowdown/ makes the delays.
Clients connect to the node that leads when a case begins.
"""

import json
import os
import secrets
import socket
import statistics
import struct
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import peers

SLOWDOWN = peers.BIN / "slowdown"
NODES = 3
ENDLESS = "-count=100000000"


@dataclass(frozen=True)
class Case:
    """The delays, in milliseconds."""

    leader_sync: float = 10
    follower_sync: float = 10
    round_trip: float = 1

    @property
    def commit_seconds(self) -> float:
        """The time of a commit whose steps do not overlap."""
        return (self.leader_sync + self.follower_sync + self.round_trip) / 1e3


def parse_case(text: str) -> Case:
    leader_sync, follower_sync, round_trip = map(float, text.split(","))
    return Case(leader_sync, follower_sync, round_trip)


class Delay:
    """A file from which slowdown reads a delay."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(bytes(8))

    def set(self, milliseconds: float) -> None:
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", round(milliseconds * 1e6)))


class Site:
    """The hosts of one cluster, their disks, and the lines between them."""

    def __init__(self, host: peers.Host) -> None:
        self.host = host
        self.one_way = Delay(host.folder / "line")
        self.disks = [Delay(host.folder / f"disk{i}") for i in range(NODES)]
        self.nodes = [
            replace(host.node(f"n{i}"), wrapper=(SLOWDOWN, "disk", disk.path))
            for i, disk in enumerate(self.disks)
        ]
        self.lines: dict[int, int] = {}

    def distant(self, target: int) -> int:
        """Return a port that leads to the target port over a line."""
        if target not in self.lines:
            port = peers.free_port()
            arguments = "line", self.one_way.path, str(port), str(target)
            self.host.serve(port, SLOWDOWN, *arguments)
            self.lines[target] = port
        return self.lines[target]

    def apply(self, case: Case, leader: int) -> None:
        self.one_way.set(case.round_trip / 2)
        for i, disk in enumerate(self.disks):
            disk.set(case.leader_sync if i == leader else case.follower_sync)


@dataclass(frozen=True)
class Cluster:
    name: str
    site: Site
    ports: Sequence[int]  # for clients, by node
    leader: Callable[[], int]  # returns the number of its node
    prefix: str = ""  # of a queue's address


def start_qdrouter(site: Site, name: str, program: Path) -> Cluster:
    raft, routing = ([peers.free_port() for _ in site.nodes] for _ in range(2))
    end = {"host": "127.0.0.1", "role": "inter-router"}
    ports = []
    for i, host in enumerate(site.nodes):
        members = ",".join(
            f"n{j}=127.0.0.1:{port if j == i else site.distant(port)}"
            for j, port in enumerate(raft)
        )
        more: list[peers.Section] = [
            ("brokerCluster", {"name": "c", "members": members}),
            ("listener", {**end, "port": routing[i]}),
            *(("connector", {**end, "port": site.distant(p)}) for p in routing[:i]),
        ]
        ports.append(peers.serve_qdrouter(host, program, f"n{i}", more)[0])

    def leader() -> int:
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            states = [peers.cluster_status(port) for port in ports]
            if sorted(states) == ["ACTIVE", "READY", "READY"]:
                return states.index("ACTIVE")
            time.sleep(0.2)
        raise peers.PeerError(f"{name} has elected no leader")

    return Cluster(name, site, ports, leader)


def start_port_mapper(site: Site, epmd: int) -> int:
    """Start a relay to epmd that tells Erlang nodes the ports of lines. Return its port."""
    server = site.host.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    port = int(server.getsockname()[1])

    def rewrite(data: bytes) -> bytes:
        if data.startswith(b"w\0"):  # PORT2_RESP
            line = site.distant(int.from_bytes(data[2:4], "big"))
            return data[:2] + line.to_bytes(2, "big") + data[4:]
        if data.startswith(epmd.to_bytes(4, "big")):  # NAMES_RESP
            return port.to_bytes(4, "big") + data[4:]
        return data

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(4096):
                sink.sendall(rewrite(data))
            sink.shutdown(socket.SHUT_WR)

    def serve() -> None:
        with suppress(OSError):
            while True:
                ends = server.accept()[0], socket.create_connection(("127.0.0.1", epmd))
                for pair in ends, ends[::-1]:
                    threading.Thread(target=copy, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return port


def start_rabbitmq(site: Site) -> Cluster:
    """Start the nodes. The last declares the queues and leads them."""
    prefix, cookie, last = peers.install_rabbitmq(), secrets.token_hex(), NODES - 1
    mapper = start_port_mapper(site, peers.serve_epmd(site.host, prefix))
    ports = [
        peers.serve_rabbitmq(host, prefix, mapper, cookie, i, i == last, tuned=False)[0]
        for i, host in enumerate(site.nodes)
    ]
    name = f"RabbitMQ {peers.RABBITMQ_VERSION}"
    return Cluster(name, site, ports, lambda: last, "/queues/")


class Client:
    """Gives a cluster the delays of a case, and measures it."""

    def __init__(self, cluster: Cluster, case: Case, seconds: float) -> None:
        self.cluster, self.case, self.seconds = cluster, case, seconds
        self.node = cluster.leader()
        cluster.site.apply(case, self.node)

    def load(self, *options: str, queue: str = "durable") -> dict[str, float]:
        at = f"127.0.0.1:{self.cluster.ports[self.node]}"
        command = peers.BIN / "amqpload", "-sasl", "-durable", "-deadline=60s"
        output = peers.run(*command, *options, at, self.cluster.prefix + queue)
        result = json.loads(output)
        expected = "deadline" if ENDLESS in options else "complete"
        if result.pop("status") != expected:
            raise peers.PeerError(f"the run did not complete: {output.strip()}")
        return dict(result)

    def lone_send(self) -> float:
        count = max(5, round(self.seconds / 2 / (self.case.commit_seconds + 1e-3)))
        result = self.load("-single", f"-count={count}", queue="other")
        return result["latency_us_p50"] / 1e3

    def end_to_end(self) -> float:
        count = max(20, round(200 * self.seconds))
        result = self.load("-rate=200", "-senders=4", f"-count={count}")
        return result["latency_us_p50"] / 1e3

    def rate(self, *options: str) -> float:
        """Return the accepted messages per second, beside a consumer. Then empty the queue."""
        seconds = max(self.seconds, 10 * self.case.commit_seconds)
        result = self.load(ENDLESS, f"-deadline={seconds:f}s", *options)
        quiet = f"-deadline={0.1 + 8 * self.case.commit_seconds:f}s"
        while self.load(ENDLESS, "-senders=0", "-credit=20000", quiet)["received"]:
            pass
        return result["accepted"] / result["seconds"]


ROWS: dict[str, Callable[[Client], float]] = {
    "Lone send, ms": Client.lone_send,
    "End to end at 200/s, ms": Client.end_to_end,
    "32 synchronous senders, msg/s": lambda c: c.rate("-senders=32", "-unsettled=1"),
    "One pipelined sender, msg/s": Client.rate,
}


def cell(series: Sequence[float], ours: Sequence[float]) -> str:
    """Return the median, the range, and the ratio of our median to this one."""
    if not series:
        return "failed"
    median = statistics.median(series)
    form = ",.1f" if median < 100 else ",.0f"
    text = f"{median:{form}} ({min(series):{form}} to {max(series):{form}})"
    if ours and median and series is not ours:
        text += f" {statistics.median(ours) / median:.2f} x"
    return text


def measure_case(
    clusters: Sequence[Cluster], case: Case, runs: int, seconds: float
) -> bool:
    """Print the table of one case, and return whether all runs have completed."""
    print(
        f"\nSyncs take {case.leader_sync:g} ms at the leader and {case.follower_sync:g} ms "
        f"at the followers; a round trip takes {case.round_trip:g} ms."
    )
    print((" " * 32 + "".join(f"{c.name:38}" for c in clusters)).rstrip(), flush=True)
    clients = [Client(cluster, case, seconds) for cluster in clusters]
    complete = True
    for title, row in ROWS.items():
        results: dict[Client, list[float]] = defaultdict(list)
        for client in clients * runs:
            try:
                results[client].append(row(client))
            except peers.PeerError as error:
                print(f"A run of {client.cluster.name} is left out: {error}")
                complete = False
        cells = "".join(f"{cell(results[c], results[clients[0]]):38}" for c in clients)
        print(f"{title:32}{cells}".rstrip(), flush=True)
    for client in clients:
        client.cluster.site.apply(Case(0, 0, 0), client.node)
        if client.cluster.leader() != client.node:
            print(f"The leader of {client.cluster.name} has changed.")
    print(f"The load average is {os.getloadavg()[0]:.1f}.")
    return complete


def measure(
    cases: Sequence[Case], runs: int, scale: float, other: str, rabbitmq: bool
) -> None:
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    seconds = peers.RUN_SECONDS * scale
    programs = {"qdrouter": peers.BIN / "qdrouterd"}
    if other:
        programs["other qdrouter"] = Path(other).resolve()
    print(
        f"Medians of {runs} alternating runs of about {seconds:g} s each, "
        "their range, and the ratio of qdrouter to each.",
        flush=True,
    )
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="peers"))

        def new_site() -> Site:
            return Site(peers.Host(Path(tempfile.mkdtemp(dir=folder)), cleanup))

        try:
            clusters = [start_qdrouter(new_site(), *each) for each in programs.items()]
            if rabbitmq:
                clusters.append(start_rabbitmq(new_site()))
            complete = [measure_case(clusters, case, runs, seconds) for case in cases]
        except peers.PeerError as error:
            raise SystemExit(str(error)) from error
    if not all(complete):
        raise SystemExit("Some runs did not complete; see above.")
