"""Compare the embedded queues with RabbitMQ 4, ActiveMQ Artemis and NATS JetStream.

These are the parts "compare", "replicated" and "fanout" of queues.py. They install the peers in bin/peers
on first use. "compare" leaves out those that cannot be installed. docs/reference/details/performance.md describes the method.
"""

import json
import os
import re
import secrets
import shutil
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

HERE = Path(__file__).resolve().parent
BIN = HERE.parents[1] / "bin"
INSTALLED = BIN / "peers"

# Artemis is pinned in tests/interop/pom.xml, and NATS in natsload/go.mod.
RABBITMQ_VERSION = "4.2.5"
ERLANG_VERSION = "27.3.4"

UNSETTLED = 250
RECEIVER_CREDIT = 1000
SIZES = (100, 4096)
RUN_SECONDS = 2.0
KINDS = ("durable", "transient")
SUBSCRIPTIONS = 10
TOPIC_PREFIX = "topic."


class PeerError(Exception):
    """A broker could not be installed or started, or did not complete a run."""


@dataclass(frozen=True)
class Broker:
    """A running broker. It has one queue for each of its kinds, named after the kind."""

    name: str
    syncs: str  # whether it syncs a durable message to disk before it accepts it
    port: int
    load: tuple[str | Path, ...] = (BIN / "amqpload", "-sasl")
    prefix: str = ""  # of a queue's address
    kinds: tuple[str, ...] = KINDS
    warm_ups: int = 1  # unmeasured runs of each case; a JVM needs several
    copies: int = 1  # deliveries of each message
    groups: tuple[int, ...] = ()  # the process groups of its nodes


@dataclass(frozen=True)
class Case:
    broker: Broker
    kind: str
    size: int


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    """Run a command to its end and return its output."""
    if not shutil.which(command[0]):
        raise PeerError(f"{command[0]} is not installed")
    result = subprocess.run(
        command, capture_output=True, text=True, check=False, env=env
    )
    if result.returncode != 0:
        reason = " ".join((result.stderr or result.stdout).split())[-300:]
        raise PeerError(f"{Path(command[0]).name} failed: {reason}")
    return result.stdout


def install(folder: Path, *command: str | Path) -> None:
    """Run the command that fills the folder, unless it has already succeeded."""
    stamp = folder / ".complete"
    if not stamp.exists():
        print(f"Installing {folder.name} in {folder.parent}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        run(*command)
        stamp.touch()


def free_port() -> int:
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return int(s.getsockname()[1])


def sync_seconds(folder: Path) -> float:
    """Return the median time to write and fdatasync one page."""
    times = []
    with tempfile.TemporaryFile(dir=folder) as f:
        for _ in range(100):
            start = time.perf_counter()
            os.pwrite(f.fileno(), bytes(4096), 0)
            os.fdatasync(f.fileno())
            times.append(time.perf_counter() - start)
    return statistics.median(times)


def kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


@dataclass(frozen=True)
class Host:
    """The folder of one broker, and the stack that stops its processes."""

    folder: Path
    cleanup: ExitStack
    wrapper: tuple[str | Path, ...] = ()  # a command that runs its servers

    def node(self, name: str) -> "Host":
        """Return the host of one node of the broker."""
        (self.folder / name).mkdir()
        return Host(self.folder / name, self.cleanup)

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.write_text(text)
        return path

    def serve(
        self, port: int, *command: str | Path, env: dict[str, str] | None = None
    ) -> int:
        """Start a server, wait until it listens on the port, and return its process group."""
        name = Path(command[0]).name
        if not shutil.which(command[0]):
            raise PeerError(f"{command[0]} is not installed")
        log = self.folder / f"{name}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                (*self.wrapper, *command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self.folder,
                env=env,
                start_new_session=True,
            )
        self.cleanup.callback(kill, process)
        deadline = time.monotonic() + 180
        while process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
                return process.pid
            time.sleep(0.1)
        raise PeerError(f"{name} did not start: {log.read_text()[-1000:]}")


Section = tuple[str, dict[str, object]]


def write_config(host: Host, sections: Sequence[Section]) -> Path:
    text = "".join(
        kind + " {\n" + "".join(f"  {k}: {v}\n" for k, v in values.items()) + "}\n"
        for kind, values in sections
    )
    return host.write("qdrouterd.conf", text)


def serve_qdrouter(
    host: Host, program: Path, name: str, more: Sequence[Section]
) -> tuple[int, int]:
    """Start a router with a broker, and return its port and process group."""
    port, clustered = free_port(), "brokerCluster" in dict(more)
    sections: list[Section] = [
        ("router", {"mode": "interior" if clustered else "standalone", "id": name}),
        (
            "listener",
            {"host": "127.0.0.1", "port": port, "saslMechanisms": "ANONYMOUS"},
        ),
        ("log", {"module": "DEFAULT", "enable": "warning+"}),
        ("broker", {"name": "b", "dataDir": host.folder / "data"}),
        ("topic", {"name": TOPIC_PREFIX + "durable", "maxSize": 0}),
        ("queue", {"name": "durable", "maxSize": 0}),
        ("queue", {"name": "other", "maxSize": 0}),
        ("queue", {"name": "transient", "maxSize": 0, "durable": "no"}),
        *more,
    ]
    return port, host.serve(port, program, "-c", write_config(host, sections))


def cluster_status(port: int) -> str:
    query = "query", "--type", "brokerCluster"
    rows = json.loads(run(BIN / "qdmanage", "-b", f"127.0.0.1:{port}", *query))
    return str(rows[0]["status"])


def start_qdrouter(
    host: Host, nodes: int = 1, program: Path = BIN / "qdrouterd"
) -> Broker:
    """Start one broker, or a cluster whose clients are at a follower."""
    name = "qdrouter" if program == BIN / "qdrouterd" else "other qdrouter"
    if nodes == 1:
        port, group = serve_qdrouter(host, program, "bench", [])
        return Broker(name, "yes", port, groups=(group,))
    members = ",".join(f"n{i}=127.0.0.1:{free_port()}" for i in range(nodes))
    ends: list[dict[str, object]] = [
        {"host": "127.0.0.1", "port": free_port(), "role": "inter-router"}
        for _ in range(nodes)
    ]
    groups: dict[int, int] = {}  # by port
    for i in range(nodes):
        more: list[Section] = [
            ("brokerCluster", {"name": "c", "members": members}),
            ("listener", ends[i]),
            *(("connector", end) for end in ends[:i]),
        ]
        port, group = serve_qdrouter(host.node(f"n{i}"), program, f"n{i}", more)
        groups[port] = group
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        followers = [port for port in groups if cluster_status(port) == "READY"]
        if len(followers) == nodes - 1:
            return Broker(name, "yes", followers[0], groups=tuple(groups.values()))
        time.sleep(0.2)
    raise PeerError("the cluster has elected no leader")


def rabbitmq_definitions() -> str:
    """Return the queues. Anonymous clients log in as the default user."""
    queue = {"vhost": "/", "durable": True, "auto_delete": False}
    # By default, a quorum queue drops a message that was released 20 times.
    unlimited = {"x-queue-type": "quorum", "x-delivery-limit": -1}
    # A quorum queue writes every message to disk, so transient messages use a classic queue.
    queues = [
        {"name": "durable", "arguments": {"x-queue-type": "quorum"}, **queue},
        {"name": "other", "arguments": unlimited, **queue},
        {"name": "transient", "arguments": {"x-queue-type": "classic"}, **queue},
    ]
    return json.dumps({"queues": queues})


def install_rabbitmq() -> Path:
    prefix = INSTALLED / f"rabbitmq-{RABBITMQ_VERSION}-erlang-{ERLANG_VERSION}"
    packages = f"rabbitmq-server={RABBITMQ_VERSION}", f"erlang={ERLANG_VERSION}"
    install(
        prefix,
        "micromamba",
        "create",
        "-qy",
        "-p",
        prefix,
        "-c",
        "conda-forge",
        *packages,
    )
    return prefix


def serve_epmd(host: Host, prefix: Path) -> int:
    """Start Erlang's port mapper, and return its port."""
    epmd = free_port()
    host.serve(epmd, prefix / "bin/epmd", "-port", str(epmd), "-address", "127.0.0.1")
    return epmd


def start_rabbitmq(host: Host, nodes: int = 1) -> Broker:
    """Start the nodes. The last declares the queues and leads them, and clients are at the first."""
    prefix = install_rabbitmq()
    epmd, cookie = serve_epmd(host, prefix), secrets.token_hex()
    started = [
        serve_rabbitmq(host.node(f"r{i}"), prefix, epmd, cookie, i, i == nodes - 1)
        for i in range(nodes)
    ]
    return Broker(
        f"RabbitMQ {RABBITMQ_VERSION}",
        "yes (quorum queue)",
        started[0][0],
        prefix="/queues/",
        groups=tuple(group for _, group in started),
    )


def serve_rabbitmq(
    host: Host,
    prefix: Path,
    epmd: int,
    cookie: str,
    number: int,
    last: bool,
    *,
    tuned: bool = True,
) -> tuple[int, int]:
    """Start a node that joins those with lower numbers, and return its port and process group."""
    port = free_port()
    config = (
        f"listeners.tcp.1 = 127.0.0.1:{port}\n"
        "log.file = false\nlog.console = true\nlog.console.level = warning\n"
    ) + "".join(
        f"cluster_formation.classic_config.nodes.{i + 1} = r{i}@localhost\n"
        for i in range(number + 1)
    )
    # By default, RabbitMQ grants a sender less credit than UNSETTLED.
    advanced = f"[{{rabbit, [{{max_link_credit, {UNSETTLED}}}]}}]." if tuned else "[]."
    # Busy-waiting would count as CPU time, and take it from the other nodes.
    erlang = "+sbwt none +sbwtdcpu none +sbwtdio none"
    loopback = "-kernel inet_dist_use_interface {127,0,0,1}"
    host.write(".erlang.cookie", cookie).chmod(0o400)
    env = {
        "PATH": f"{prefix / 'bin'}:{os.environ['PATH']}",
        "LANG": "C.UTF-8",
        "HOME": host.folder,
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": epmd,
        "RABBITMQ_DIST_PORT": free_port(),
        "RABBITMQ_NODENAME": f"r{number}@localhost",
        "RABBITMQ_MNESIA_BASE": host.folder / "data",
        "RABBITMQ_LOG_BASE": host.folder / "logs",
        "RABBITMQ_CONF_ENV_FILE": host.write("env.conf", ""),
        "RABBITMQ_CONFIG_FILE": host.write("rabbitmq.conf", config),
        "RABBITMQ_ADVANCED_CONFIG_FILE": host.write("advanced.config", advanced),
        "RABBITMQ_ENABLED_PLUGINS_FILE": host.write("plugins", "[]."),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"{loopback} {erlang}",
        "RABBITMQ_CTL_ERL_ARGS": loopback,
    }
    variables = {k: str(v) for k, v in env.items()}
    group = host.serve(port, prefix / "bin/rabbitmq-server", env=variables)
    if last:
        control = prefix / "bin/rabbitmqctl"
        definitions = host.write("definitions.json", rabbitmq_definitions())
        run(control, "await_startup", env=variables)
        run(control, "import_definitions", definitions, env=variables)
        # The import continues in the background. Each queue must have its leader.
        deadline = time.monotonic() + 60
        while run(control, "list_queues", "state", env=variables).count("running") < 3:
            if time.monotonic() > deadline:
                raise PeerError("its queues have not started")
    return port, group


def start_artemis(host: Host) -> Broker:
    pom = HERE.parent / "interop/pom.xml"
    version = re.findall(r"<artemis\.version>(.+?)<", pom.read_text())[0]
    jars = INSTALLED / f"artemis-{version}"
    goal = "dependency:copy-dependencies"
    install(jars, "mvn", "-q", "-B", "-f", pom, goal, f"-DoutputDirectory={jars}")

    # "artemis create" also fits this timeout to the disk. The default allows only 300 syncs a second.
    timeout_ns = round(sync_seconds(host.folder) * 1e9)
    port = free_port()
    arguments = HERE / "Artemis.java", str(port), host.folder, str(timeout_ns)
    host.serve(port, "java", "-cp", jars / "*", *arguments)
    return Broker(
        f"Artemis {version}", "yes (NIO journal)", port, prefix="queue://", warm_ups=5
    )


def install_nats() -> None:
    """Build nats-server and natsload."""
    run("go", "build", "-C", HERE / "natsload", "-o", f"{INSTALLED}/", ".", "tool")


def serve_nats(host: Host, settings: str) -> tuple[str, int, int]:
    """Start nats-server with these JetStream settings, and return its name, port and process group."""
    install_nats()
    server, port = INSTALLED / "nats-server", free_port()
    config = f'listen: "127.0.0.1:{port}"\njetstream {{\nstore_dir: "{host.folder}"\n{settings}\n}}\n'
    group = host.serve(port, server, "-c", host.write("nats.conf", config))
    version = run(server, "--version").split()[-1].removeprefix("v")
    return f"JetStream {version}", port, group


def start_jetstream(host: Host) -> Broker:
    name, port, group = serve_nats(host, "")
    load = (INSTALLED / "natsload",)
    return Broker(name, "no (every 2 minutes)", port, load, groups=(group,))


def start_synced_jetstream(host: Host) -> Broker:
    name, port, group = serve_nats(host, "sync_interval: always")
    load = (INSTALLED / "natsload",)
    return Broker(
        f"{name}, sync always", "yes", port, load, kinds=("durable",), groups=(group,)
    )


PEERS: dict[str, Callable[[Host], Broker]] = {
    "RabbitMQ": start_rabbitmq,
    "Artemis": start_artemis,
    "JetStream": start_jetstream,
    "JetStream with sync_interval: always": start_synced_jetstream,
}


def measure(case: Case, count: int, unsettled: int = UNSETTLED) -> float:
    """Pass this many messages through the queue and return the messages per second."""
    broker = case.broker
    output = run(
        *broker.load,
        f"-count={count}",
        f"-size={case.size}",
        f"-durable={case.kind == 'durable'}",
        f"-unsettled={unsettled}",
        f"-credit={RECEIVER_CREDIT}",
        "-deadline=60s",
        f"127.0.0.1:{broker.port}",
        broker.prefix + case.kind,
    )
    result = json.loads(output)
    counts = result["accepted"], result["received"]
    if result["status"] != "complete" or counts != (count, count * broker.copies):
        raise PeerError(f"the run did not complete: {output.strip()}")
    return float(result["msgs_per_s"]) / broker.copies


def warm_up(case: Case, seconds: float) -> float:
    """Run the case's warm-ups and return the last rate. Short runs do not count."""
    count, remaining = UNSETTLED, case.broker.warm_ups
    while remaining > 0:
        rate = measure(case, count)
        if count / rate >= seconds / 2:
            remaining -= 1
        count = max(UNSETTLED, round(rate * seconds))
    return rate


def measure_all(
    cases: list[Case], runs: int, seconds: float
) -> dict[Case, list[float]]:
    """Return the rates of each case that completed all its runs.

    The rates differ by orders of magnitude, so each run is sized by the previous one.
    """
    rates: dict[Case, list[float]] = {case: [] for case in cases}
    for _ in range(1 + runs):
        for case, series in list(rates.items()):
            try:
                if series:
                    series.append(
                        measure(case, max(UNSETTLED, round(series[-1] * seconds)))
                    )
                else:
                    series.append(warm_up(case, seconds))
            except PeerError as error:
                print(
                    f"{case.broker.name}, {case.kind}, {case.size} bytes is left out: {error}"
                )
                del rates[case]
    return {case: series[1:] for case, series in rates.items()}


def report(ours: Broker, rates: dict[Case, list[float]]) -> None:
    heading = ""
    for case, series in rates.items():
        title = f"{case.kind}, {case.size} bytes"
        durable = case.kind == "durable"
        if title != heading:
            heading = title
            last = "syncs before it accepts" if durable else ""
            print(
                f"\n{title:32}{'msg/s':>10}  {'range':22}{'qdrouter is':14}{last}".rstrip()
            )
        median = statistics.median(series)
        spread = f"{min(series):,.0f} to {max(series):,.0f}"
        own = rates.get(Case(ours, case.kind, case.size))
        ratio = (
            f"{statistics.median(own) / median:.1f} x"
            if own and case.broker != ours
            else ""
        )
        syncs = case.broker.syncs if durable else ""
        print(
            f"{case.broker.name:32}{median:10,.0f}  {spread:22}{ratio:14}{syncs}".rstrip()
        )


def compare(runs: int, scale: float) -> None:
    """Measure all brokers in alternating runs and print the medians."""
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    seconds = RUN_SECONDS * scale
    with ExitStack() as cleanup:
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="peers")))

        def new_host() -> Host:
            return Host(Path(tempfile.mkdtemp(dir=root)), cleanup)

        ours = start_qdrouter(new_host())
        brokers = [ours]
        for name, start in PEERS.items():
            try:
                brokers.append(start(new_host()))
            except PeerError as error:
                print(f"{name} is left out: {error}", flush=True)
        print(
            f"One sender with at most {UNSETTLED} unsettled messages; "
            f"one receiver with credit {RECEIVER_CREDIT}.\n"
            f"Medians of {runs} alternating runs of about {seconds:g} s each. "
            f"fdatasync takes {sync_seconds(root) * 1e3:.2f} ms in {root.parent}.",
            flush=True,
        )
        cases = [
            Case(broker, kind, size)
            for kind in KINDS
            for size in SIZES
            for broker in brokers
            if kind in broker.kinds
        ]
        rates = measure_all(cases, runs, seconds)
    report(ours, rates)
    if len(rates) < len(cases):
        raise SystemExit("Some runs did not complete; see above.")


def start_rivals(
    cleanup: ExitStack, nodes: int, other: str
) -> tuple[list[Broker], Path]:
    """Start qdrouter, the other build if there is one, and RabbitMQ. Return them and their folder."""
    root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="peers")))

    def new_host() -> Host:
        return Host(Path(tempfile.mkdtemp(dir=root)), cleanup)

    brokers = [start_qdrouter(new_host(), nodes)]
    if other:
        brokers.append(start_qdrouter(new_host(), nodes, Path(other).resolve()))
    try:
        brokers.append(start_rabbitmq(new_host(), nodes))
    except PeerError as error:
        print(f"RabbitMQ is left out: {error}", flush=True)
    return brokers, root


def replicated(runs: int, scale: float, other: str) -> None:
    """Measure pipelined durable messages through three nodes, beside RabbitMQ."""
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    seconds = RUN_SECONDS * scale
    with ExitStack() as cleanup:
        brokers, root = start_rivals(cleanup, 3, other)
        print(
            "Three nodes, with the clients at a follower.\n"
            f"Medians of {runs} alternating runs of about {seconds:g} s each. "
            f"fdatasync takes {sync_seconds(root) * 1e3:.2f} ms in {root.parent}.",
            flush=True,
        )
        cases = [Case(broker, "durable", size) for size in SIZES for broker in brokers]
        rates = measure_all(cases, runs, seconds)
    report(brokers[0], rates)
    if len(rates) < len(cases):
        raise SystemExit("Some runs did not complete; see above.")


def as_topic(broker: Broker, subscriptions: int = SUBSCRIPTIONS) -> Broker:
    """Return the same broker with a load that publishes to durable subscriptions."""
    load = (*broker.load, "-subscribe", f"-receivers={subscriptions}")
    return replace(broker, load=load, prefix=TOPIC_PREFIX, copies=subscriptions)


def fan_out(runs: int, scale: float) -> None:
    """Measure durable publishes to a topic with durable subscriptions, beside Artemis."""
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    seconds = RUN_SECONDS * scale
    with ExitStack() as cleanup:
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="peers")))
        try:
            brokers = [
                as_topic(start(Host(Path(tempfile.mkdtemp(dir=root)), cleanup)))
                for start in (start_qdrouter, start_artemis)
            ]
        except PeerError as error:
            raise SystemExit(str(error)) from error
        print(
            f"Durable fan-out to {SUBSCRIPTIONS} subscriptions, in published messages a second "
            "(target: 5 times the rate of Artemis).\n"
            f"One publisher with at most {UNSETTLED} unsettled messages; "
            f"each subscriber has credit {RECEIVER_CREDIT}.\n"
            f"Medians of {runs} alternating runs of about {seconds:g} s each. "
            f"fdatasync takes {sync_seconds(root) * 1e3:.2f} ms in {root.parent}.",
            flush=True,
        )
        cases = [Case(broker, "durable", size) for size in SIZES for broker in brokers]
        rates = measure_all(cases, runs, seconds)
    report(brokers[0], rates)
    if len(rates) < len(cases):
        raise SystemExit("Some runs did not complete; see above.")
