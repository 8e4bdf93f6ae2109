#!/usr/bin/env python3
"""Measure two sites with a long or slow link between them, beside nats-server and bare TCP.

Words select rows and systems, as in "distance.py --tls address to-queue edge nats".
docs/reference/details/performance.md describes the method.
"""

import argparse
import itertools
import json
import os
import select
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from peers import (
    BIN,
    INSTALLED,
    Host,
    PeerError,
    Section,
    free_port,
    install_nats,
    kill,
    run,
    write_config,
)

SYSTEMS = ("interior", "edge", "nats", "tcp")
BULK = 65536  # bytes of a message
PATIENCE = 30  # seconds
OUTER_NAMESPACE = "BENCH_OUTER_NAMESPACE"
DEVICES = itertools.count(2)
INTERRUPTED = threading.Event()


@dataclass(frozen=True)
class Line:
    trip: int  # milliseconds
    mbit: int
    loss: float | None = None  # per cent of the packets; None: an ideal TCP

    @property
    def rate(self) -> float:
        """Bytes a second."""
        return self.mbit * 1e6 / 8

    def __str__(self) -> str:
        loss = "" if self.loss is None else f", real TCP with {self.loss:g} % loss"
        return f"{self.trip} ms, {self.mbit} Mbit/s{loss}"


def pause(seconds: float) -> None:
    if INTERRUPTED.wait(seconds):
        raise PeerError("interrupted")


class NoAnswerError(PeerError):
    """A program has not answered within PATIENCE."""


class Program:
    """A load or the link. It answers each input line with JSON, and exits when this script does."""

    def __init__(self, host: Host, path: Path, *arguments: str) -> None:
        self.name = path.name
        self.process = subprocess.Popen(
            [path, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )
        host.cleanup.callback(kill, self.process)

    def ask(self, key: str) -> float:
        assert self.process.stdin
        assert self.process.stdout
        with suppress(BrokenPipeError):
            self.process.stdin.write(b"\n")
        if not select.select([self.process.stdout], [], [], PATIENCE)[0]:
            raise NoAnswerError(f"{self.name} does not answer")
        answer = self.process.stdout.readline()
        if not answer:
            raise PeerError(f"{self.name} has failed")
        return float(json.loads(answer)[key])


Probe = Callable[[], float]


def rates(seconds: float, *counters: Probe) -> list[float]:
    """Return how fast each counter grows during the next seconds."""
    before = [(count(), time.monotonic()) for count in counters]
    pause(seconds)
    return [
        (count() - n) / (time.monotonic() - then)
        for count, (n, then) in zip(counters, before, strict=True)
    ]


def await_growth(count: Probe, beyond: float = 0) -> None:
    deadline = time.monotonic() + PATIENCE
    while count() <= beyond:
        if time.monotonic() > deadline:
            raise PeerError("nothing crosses the link")
        pause(0.05)


class Sites:
    """The link from a site to the centre. Each system adds its servers and loads."""

    def __init__(
        self, host: Host, line: Line, system: str, options: argparse.Namespace
    ) -> None:
        self.host, self.line, self.system, self.options = host, line, system, options
        self.site, self.centre, self.far_port = free_port(), free_port(), free_port()
        self.near_host = "127.0.0.1"
        self.cert, self.key = host.folder / "cert.pem", host.folder / "key.pem"
        flags = [
            f"-to={self.far_port}",
            f"-trip={line.trip}ms",
            f"-mbit={line.mbit}",
            f"-buffer={line.trip}ms",
        ]
        number = next(DEVICES)
        device = f"long{number}"
        if line.loss is not None:
            flags += [f"-tun={device}", f"-loss={line.loss}"]
        self.link = Program(host, BIN / "longlink", *flags)
        self.near_port = int(self.link.ask("port"))
        if line.loss is not None:
            self.near_host = f"127.0.0.{number}"
            Path(f"/proc/sys/net/ipv4/conf/{device}/route_localnet").write_text("1")
            ip(f"link set {device} txqueuelen 10000 up")
            ip(
                f"route add {self.near_host} dev {device} src 127.0.0.1 congctl {options.congestion}"
            )
        if options.tls:
            request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=centre -addext subjectAltName=IP:{self.near_host}"
            run("openssl", *request.split(), "-out", self.cert, "-keyout", self.key)

    def start(self, path: str, /) -> None:
        """Start the servers for a path: address, to-queue, from-queue, replication or forward."""
        raise NotImplementedError

    def flood(self, path: str, name: str, size: int, /) -> Probe:
        """Start a sender and its receiver. The probe counts the received messages."""
        raise NotImplementedError

    def caller(self) -> Probe:
        """Start a client and a service. The probe returns the seconds for one request."""
        raise NotImplementedError

    def load(
        self, program: Path, name: str, ends: tuple[int, int], *flags: str
    ) -> Program:
        deadline = f"-deadline={120 + 120 * self.options.scale}s"
        return Program(
            self.host,
            program,
            *flags,
            deadline,
            f"-recv-at=127.0.0.1:{ends[1]}",
            f"127.0.0.1:{ends[0]}",
            name,
        )

    def ends(self, path: str) -> tuple[int, int]:
        """Return the ports for the sender and the receiver."""
        return (
            (self.centre, self.site)
            if path == "from-queue"
            else (self.site, self.centre)
        )

    def seconds(self, usual: float) -> float:
        """Return the length of a phase. Real TCP takes longer to settle."""
        return usual * float(self.options.scale) * (1 if self.line.loss is None else 3)

    def losses(self) -> int:
        return int(self.link.ask("connections")) - 1


class Routers(Sites):
    def start(self, path: str) -> None:
        mode = self.system.removeprefix("other ")
        program = (
            BIN / "qdrouterd" if mode == self.system else self.options.other.resolve()
        )
        end: dict[str, object] = {"role": "edge" if mode == "edge" else "inter-router"}
        centre: list[Section] = [("router", {"id": "centre", "mode": "interior"})]
        site: list[Section] = [("router", {"id": "site", "mode": mode})]
        if self.options.tls:
            end["sslProfile"] = "tls"
            centre.append(
                (
                    "sslProfile",
                    {"name": "tls", "certFile": self.cert, "privateKeyFile": self.key},
                )
            )
            site.append(("sslProfile", {"name": "tls", "caCertFile": self.cert}))
        # With packet loss, the site comes from another address, and would need a login.
        hub = {"host": "127.0.0.1", "port": self.far_port, "authenticatePeer": "no"}
        centre.append(("listener", {**hub, **end}))
        if self.options.compress:
            end["compression"] = "yes"
        site.append(
            ("connector", {"host": self.near_host, "port": self.near_port, **end})
        )
        if path == "replication":
            centre += [
                ("broker", {"name": "c", "dataDir": self.host.folder / "copy"}),
                ("replicationBridge", {"name": "bridge", "source": "events"}),
            ]
            site += [
                ("broker", {"name": "s", "dataDir": self.host.folder / "data"}),
                ("replicationSource", {"name": "events", "bridgeRouter": "centre"}),
                ("queue", {"name": "bulk", "generateQueueEvents": 2}),
            ]
        elif path == "forward":
            for sections, name in (centre, "bulk"), (site, "outbox"):
                sections.append(("broker", {"dataDir": self.host.folder / name}))
                sections.append(("queue", {"name": name, "maxSize": 0}))
        elif path != "address":
            centre.append(("queue", {"name": "bulk", "durable": "no"}))
        for name, port, sections in (
            ("centre", self.centre, centre),
            ("site", self.site, site),
        ):
            node = self.host.node(name)
            sections.append(("listener", {"host": "127.0.0.1", "port": port}))
            env = {**os.environ, "STATE_DIRECTORY": str(node.folder)}
            node.serve(port, program, "-c", write_config(node, sections), env=env)
        self.load(BIN / "amqpload", "ready", self.ends(path), "-request").ask("seconds")

    def flood(self, path: str, name: str, size: int) -> Probe:
        ends, flags = self.ends(path), ["-steady", f"-size={size}"]
        if path in (
            "from-queue",
            "replication",
        ):  # the link does not slow their senders
            flags.append(f"-rate={1.2 * self.line.rate / size}")
        if path == "replication":
            ends = self.site, self.site
            flags.append("-durable")
        return partial(self.load(BIN / "amqpload", name, ends, *flags).ask, "received")

    def caller(self) -> Probe:
        load = self.load(BIN / "amqpload", "service", self.ends("address"), "-request")
        return partial(load.ask, "seconds")

    def losses(self) -> int:
        logs = [log.read_text() for log in self.host.folder.glob("*/*.log")]
        return max(
            super().losses(),
            *(log.count("Lost the connection to neighbour") for log in logs),
        )


class Nats(Sites):
    def start(self, _path: str, /) -> None:
        hub: dict[str, object] = {
            "listen": f"127.0.0.1:{self.far_port}",
            "no_advertise": True,
            "compression": "off",
            "authorization": {"timeout": PATIENCE},
        }
        remote: dict[str, object] = {
            "url": f"nats://{self.near_host}:{self.near_port}",
            "first_info_timeout": f"{PATIENCE}s",
        }
        if self.options.tls:
            hub["tls"] = {
                "cert_file": str(self.cert),
                "key_file": str(self.key),
                "timeout": PATIENCE,
            }
            remote["tls"] = {"ca_file": str(self.cert), "timeout": PATIENCE}
        for name, port, leaf in (
            ("centre", self.centre, hub),
            ("site", self.site, {"remotes": [remote]}),
        ):
            node = self.host.node(name)
            config = {
                "listen": f"127.0.0.1:{port}",
                "server_name": name,
                "leafnodes": leaf,
                "jetstream": {"store_dir": str(node.folder), "domain": name},
            }
            node.serve(
                port,
                INSTALLED / "nats-server",
                "-c",
                node.write("nats.conf", json.dumps(config, indent=1)),
            )

    def flood(self, path: str, name: str, size: int) -> Probe:
        window = max(250, round(4 * self.line.rate * self.line.trip / 1000 / size))
        flags = ["-steady", f"-size={size}", f"-unsettled={window}"]
        if path == "replication":
            flags += ["-domain=site", "-mirror", "-durable"]
        elif path != "address":
            flags.append("-domain=centre")
        load = self.load(INSTALLED / "natsload", name, self.ends(path), *flags)
        return partial(load.ask, "received")

    def caller(self) -> Probe:
        load = self.load(
            INSTALLED / "natsload", "service", self.ends("address"), "-request"
        )
        return partial(load.ask, "seconds")


class BareTCP(Sites):
    """Each load has its own connection."""

    def start(self, _path: str, /) -> None:
        self.server = self.host.cleanup.enter_context(
            socket.create_server(("127.0.0.1", self.far_port))
        )
        self.server.settimeout(PATIENCE)

    def connect(self) -> tuple[socket.socket, socket.socket]:
        near = socket.create_connection((self.near_host, self.near_port), PATIENCE)
        far = self.server.accept()[0]
        far.settimeout(PATIENCE)
        return self.host.cleanup.enter_context(near), self.host.cleanup.enter_context(
            far
        )

    def flood(self, _path: str, _name: str, size: int, /) -> Probe:
        sender, receiver = self.connect()
        received = 0

        def send() -> None:
            with suppress(OSError):
                while True:
                    sender.send(bytes(BULK))

        def receive() -> None:
            nonlocal received
            with suppress(OSError):
                for data in iter(partial(receiver.recv, BULK), b""):
                    received += len(data)

        for work in send, receive:
            threading.Thread(target=work, daemon=True).start()
        return lambda: received / size

    def caller(self) -> Probe:
        near, far = self.connect()

        def call() -> float:
            began = time.monotonic()
            near.sendall(b"?")
            far.sendall(far.recv(1))
            near.recv(1)
            return time.monotonic() - began

        return call


def throughput(sites: Sites, row: "Row") -> str:
    received = sites.flood(row.path, "bulk", row.size)
    carried = partial(sites.link.ask, "back" if row.path == "from-queue" else "out")
    await_growth(carried, BULK)
    pause(sites.seconds(2))
    used, messages = rates(sites.seconds(3), carried, received)
    share = f"{100 * used / sites.line.rate:.0f} % of the link"
    return share if row.path == "replication" else f"{share}, {messages:,.0f} msg/s"


def backlog_drain(sites: Sites, row: "Row") -> str:
    def manage(port: int, *words: str) -> float:
        """Make a request about a queue, and return its depth."""
        reply = run(BIN / "qdmanage", "-b", f"127.0.0.1:{port}", "--type=queue", *words)
        return float(json.loads(reply)["msgDepth"])

    count = round((2 + sites.seconds(5)) * sites.line.rate / row.size)
    flags = "-receivers=0", "-durable", f"-count={count}", f"-size={row.size}"
    run(BIN / "amqpload", *flags, f"127.0.0.1:{sites.site}", "outbox")
    manage(sites.site, "update", "--name=outbox", "forwardTo=bulk")
    arrived = partial(manage, sites.centre, "read", "--name=bulk")
    await_growth(arrived)
    pause(sites.seconds(2))
    used, messages = rates(sites.seconds(3), partial(sites.link.ask, "out"), arrived)
    return f"{100 * used / sites.line.rate:.0f} % of the link, {messages:,.0f} msg/s"


def request_beside_bulk(sites: Sites, row: "Row") -> str:
    call = sites.caller()
    idle = min(call() for _ in range(3))
    await_growth(sites.flood(row.path, "bulk", row.size))
    pause(sites.seconds(1))
    took: list[float] = []
    end = time.monotonic() + sites.seconds(3)
    try:
        while not took or time.monotonic() < end:
            took.append(1000 * call())
            pause(0.037)  # out of step with the bulk messages
    except NoAnswerError:
        return f"no reply in {PATIENCE} s"
    return f"mean {statistics.mean(took):,.0f} ms, longest of {len(took)} {max(took):,.0f} ms, idle {1000 * idle:.0f} ms"


def shares(sites: Sites, row: "Row") -> str:
    first = sites.flood(row.path, "first", row.size)
    await_growth(first)
    pause(1)
    second = sites.flood(row.path, "second", row.size)
    pause(sites.seconds(1))
    both = rates(sites.seconds(10), first, second)
    return (
        " : ".join(f"{100 * n * row.size / sites.line.rate:.0f}" for n in both)
        + " % of the link"
    )


def lost_neighbours(sites: Sites, row: "Row") -> str:
    received = sites.flood(row.path, "bulk", row.size)
    await_growth(received)
    before, seconds = sites.losses(), 90 * sites.options.scale
    (messages,) = rates(seconds, received)
    return f"{sites.losses() - before} in {seconds:g} s, at {messages * row.size / 125:,.0f} kbit/s"


def reading_bytes(sites: Sites, row: "Row") -> str:
    """Return the bytes for each message in both directions, with outcomes and credit."""
    flags = "-steady", "-readings", f"-size={row.size}", f"-rate={row.pace}"
    load = sites.load(BIN / "amqpload", "bulk", sites.ends(row.path), *flags)
    received = partial(load.ask, "received")
    await_growth(received, 50)
    pause(sites.seconds(1))
    out, back = partial(sites.link.ask, "out"), partial(sites.link.ask, "back")
    *used, messages = rates(sites.seconds(5), out, back, received)
    return f"{used[0] / messages:.0f} + {used[1] / messages:.0f} bytes back"


@dataclass(frozen=True)
class Row:
    title: str
    target: str = "90 %"
    measure: Callable[[Sites, "Row"], str] = throughput
    line: Line = Line(80, 100)
    path: str = "address"
    size: int = 1024
    pace: int = 0  # messages a second; 0: as many as the link takes


ROWS = {
    "address": Row("One sender of 1 KiB to an address"),
    "to-queue": Row("One sender of 1 KiB to a queue", path="to-queue"),
    "from-queue": Row("One consumer of 1 KiB from a queue", path="from-queue"),
    "small": Row("One sender of 100 bytes to an address", size=100),
    "replication": Row("Replication of 1 KiB", path="replication"),
    "drain": Row("Backlog drain of 1 KiB", measure=backlog_drain, path="forward"),
    "request": Row(
        "Request and reply beside bulk",
        "100 ms",
        request_beside_bulk,
        Line(20, 10),
        size=BULK,
    ),
    "shares": Row(
        "Shares of two equal senders", "within 10 %", shares, Line(20, 10), size=BULK
    ),
    "lost": Row("Neighbours lost", "0", lost_neighbours, Line(600, 2, 1), size=BULK),
    "readings": Row(
        "JSON readings of 200 bytes, one at a time",
        "a third",
        reading_bytes,
        Line(20, 2),
        size=200,
        pace=50,
    ),
    "backlog": Row(
        "A backlog of such readings", "a third", reading_bytes, Line(20, 2), size=200
    ),
}


def measure_cell(row: Row, options: argparse.Namespace, system: str) -> str:
    kinds: dict[str, type[Sites]] = {"nats": Nats, "tcp": BareTCP}
    try:
        with ExitStack() as cleanup:
            pause(0)
            folder = cleanup.enter_context(
                tempfile.TemporaryDirectory(prefix="distance")
            )
            sites = kinds.get(system, Routers)(
                Host(Path(folder), cleanup), row.line, system, options
            )
            sites.start(row.path)
            return row.measure(sites, row)
    except (PeerError, OSError) as error:
        return f"failed: {error}"


def compare_compression(row: Row, options: argparse.Namespace, system: str) -> str:
    plain, compressed = (
        measure_cell(row, argparse.Namespace(**vars(options) | {"compress": c}), system)
        for c in (False, True)
    )
    if compressed.startswith("failed"):
        return compressed
    return f"{plain}; compressed {compressed}"


def measure_row(row: Row, systems: list[str], options: argparse.Namespace) -> bool:
    """Print the cells of a row, and report whether all have completed."""
    if row.path != "address":
        systems = [s for s in systems if s != "tcp"]
    measure = measure_cell
    if row.measure in (reading_bytes, backlog_drain):
        systems = [s for s in systems if s in ("interior", "edge")]
    if row.measure is reading_bytes:
        measure = compare_compression
    complete = True
    # A slow link needs little CPU, so all systems run at once, each on its own link.
    with ThreadPoolExecutor(1 if row.measure in (throughput, backlog_drain) else 8) as pool:
        cells = pool.map(partial(measure, row, options), systems)
        for system, cell in zip(systems, cells, strict=True):
            print(f"  {system:16}{cell}", flush=True)
            complete = complete and not cell.startswith("failed")
    return complete


def ip(words: str) -> None:
    run("ip", *words.split())


def enter_namespace() -> None:
    """Continue in a private network namespace, by starting this script again."""
    own = str(Path("/proc/self/ns/net").readlink())
    if os.environ.get(OUTER_NAMESPACE, own) == own:
        unshare = ["unshare", "-n" if os.geteuid() == 0 else "-rn"]
        run(*unshare, "ip", "tuntap", "add", "mode", "tun")
        os.environ[OUTER_NAMESPACE] = own
        os.execvp(unshare[0], [*unshare, sys.executable, *sys.argv])
    if "inet" in run("ip", "address"):
        raise PeerError("the network namespace is not new")
    # The other loopback addresses are for the far ends of links.
    ip("link set lo up")
    ip("address flush dev lo")
    ip("address add 127.0.0.1/32 dev lo")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add(
        "words",
        nargs="*",
        help=f"rows ({', '.join(ROWS)}) and systems ({', '.join(SYSTEMS)})",
    )
    add("--tls", action="store_true", help="encrypt the link, except for bare TCP")
    add("--compress", action="store_true", help="compress the link between routers")
    add(
        "--loss",
        type=float,
        metavar="PERCENT",
        help="use real TCP, with this packet loss",
    )
    add("--congestion", default="cubic", help="of real TCP (default: cubic)")
    add("--other", type=Path, metavar="PROGRAM", help="add another build of qdrouterd")
    add("--scale", type=float, default=1, help="factor for the length of each phase")
    options = parser.parse_intermixed_args()
    unknown = set(options.words) - {*ROWS, *SYSTEMS}
    if unknown:
        parser.error(f"not a row or system: {', '.join(sorted(unknown))}")
    if options.scale <= 0 or not 0 <= (options.loss or 0) < 100:
        parser.error("--scale must be positive, and --loss from 0 to below 100")
    return options


def main() -> None:
    options = parse_options()
    rows = [ROWS[w] for w in options.words if w in ROWS] or list(ROWS.values())
    if options.loss is not None:
        rows = [replace(r, line=replace(r.line, loss=options.loss)) for r in rows]
    systems = [w for w in options.words if w in SYSTEMS] or list(SYSTEMS)
    if options.other:
        systems += [f"other {s}" for s in systems if s in ("interior", "edge")]
    try:
        if "nats" in systems:
            install_nats()
    except PeerError as error:
        print(f"nats is left out: {error}", flush=True)
        systems.remove("nats")
    try:
        if any(r.line.loss is not None for r in rows):
            enter_namespace()
    except (PeerError, OSError) as error:
        print(f"The rows with real TCP are left out: {error}")
        rows = [r for r in rows if r.line.loss is None]
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: INTERRUPTED.set())
    complete = bool(rows)
    for row in rows:
        tls = ", TLS" if options.tls else ""
        print(f"\n{row.title} at {row.line}{tls} (target: {row.target})", flush=True)
        complete = measure_row(row, systems, options) and complete
        if INTERRUPTED.is_set():
            raise SystemExit("Interrupted.")
    if not complete:
        raise SystemExit("Some runs did not complete; see above.")


if __name__ == "__main__":
    main()
