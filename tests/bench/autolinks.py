"""Measure autolinks to RabbitMQ and Artemis beside a direct client.

This is the part "autolinks" of queues.py. docs/reference/details/performance.md describes the method.
"""

import json
import statistics
import tempfile
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import peers
import sizing

CONSUMERS = 1000
PREFIX = "kept."


def await_autolinks(router: sizing.Router, mode: str, private_links: int) -> None:
    """Wait until all are active, and shared only if their mode says so."""
    at, reason = f"127.0.0.1:{router.port}", "mode" if mode == "shared" else None
    query = "query", "--type", "router.config.autoLink"
    deadline = time.monotonic() + 60
    while True:
        rows = json.loads(peers.run(peers.BIN / "qdmanage", "-b", at, *query))
        states = {(row["operStatus"], row.get("sharedReason")) for row in rows}
        links = sum(row["privateLinks"] for row in rows)
        if states == {("active", reason)} and links == private_links:
            return
        if time.monotonic() > deadline:
            raise peers.PeerError(f"the autolinks have {states} and {links} links")
        time.sleep(0.2)


def start_router(
    host: peers.Host, broker: peers.Broker, mode: str, *network: peers.Section
) -> sizing.Router:
    """Start a router with a pair of autolinks for each of the broker's queues."""
    port = peers.free_port()
    socket = {"host": "127.0.0.1", "saslMechanisms": "ANONYMOUS"}
    connector = {"name": "b", "role": "route-container", "port": broker.port}
    router_mode = "interior" if network else "standalone"
    sections: list[peers.Section] = [
        ("router", {"mode": router_mode, "id": host.folder.name}),
        *network,
        ("log", {"module": "DEFAULT", "enable": "warning+"}),
        ("listener", {**socket, "port": port}),
        ("connector", {**socket, **connector}),
        ("address", {"prefix": PREFIX.rstrip("."), "waypoint": "yes"}),
    ]
    for kind in broker.kinds:
        names = {"address": PREFIX + kind, "externalAddress": broker.prefix + kind}
        sections.extend(
            ("autoLink", {**names, "connection": "b", "direction": way, "mode": mode})
            for way in ("in", "out")
        )
    config = peers.write_config(host, sections)
    pid = host.serve(port, peers.BIN / "qdrouterd", "-c", config)
    router = sizing.Router(host, port, pid)
    await_autolinks(router, mode, 0)
    return router


def start_pair(root: peers.Host, broker: peers.Broker) -> sizing.Router:
    """Start two connected routers with the same autolinks, and return one of them."""
    link = {"host": "127.0.0.1", "port": peers.free_port(), "role": "inter-router"}
    start_router(root.node("first"), broker, "auto", ("listener", link))
    return start_router(root.node("second"), broker, "auto", ("connector", link))


def throughput(root: peers.Host, direct: peers.Broker, runs: int, scale: float) -> None:
    routers = {
        "one router": start_router(root.node("throughput"), direct, "auto"),
        "two routers": start_pair(root, direct),
    }
    ways = [direct] + [
        replace(direct, name=name, port=router.port, prefix=PREFIX)
        for name, router in routers.items()
    ]
    titles = "".join(f"{title:32}" for title in ("direct, msg/s", *routers))
    print(f"\n{direct.name:24}{titles}ratios (target: 0.9)")
    for kind in direct.kinds:
        for size in peers.SIZES:
            cases = [peers.Case(way, kind, size) for way in ways]
            rates = peers.measure_all(cases, runs, peers.RUN_SECONDS * scale)
            if len(rates) < len(cases):
                raise peers.PeerError("Some runs did not complete; see above.")
            medians = [statistics.median(series) for series in rates.values()]
            cells = "".join(
                f"{median:,.0f} ({min(series):,.0f} to {max(series):,.0f})".ljust(32)
                for median, series in zip(medians, rates.values(), strict=True)
            )
            ratios = " ".join(f"{median / medians[0]:.2f}" for median in medians[1:])
            title = f"{kind}, {size} bytes"
            print(f"{title:24}{cells}{ratios}", flush=True)
    for router in routers.values():
        await_autolinks(router, "auto", 0)


def memory(root: peers.Host, broker: peers.Broker, scale: float) -> None:
    empty = start_router(root.node("empty"), broker, "auto")
    routers = {}
    for title, mode, connections in (
        ("private links, one connection", "auto", 1),
        ("private links, a connection each", "auto", CONSUMERS),
        ("shared link, a connection each", "shared", CONSUMERS),
    ):
        router = start_router(root.node(f"{mode}{connections}"), broker, mode)
        shape = f"-idle={connections}", f"-links={CONSUMERS // connections}"
        router.hold(router.port, "-compete", *shape, address=PREFIX + "transient")
        await_autolinks(router, mode, CONSUMERS if mode == "auto" else 0)
        routers[title] = router
    time.sleep(sizing.REST_SECONDS * min(scale, 1))
    print(f"Router memory for each of {CONSUMERS:,} consumers (target: 10 KiB)")
    for title, router in routers.items():
        each = (router.memory() - empty.memory()) / CONSUMERS
        print(f"  {title:36}{each / 1024:6.1f} KiB", flush=True)


def measure(runs: int, scale: float) -> None:
    if runs < 1 or scale <= 0:
        raise SystemExit("--runs and --scale must be positive")
    for start in peers.start_rabbitmq, peers.start_artemis:
        with ExitStack() as cleanup:
            folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="peers"))
            root = peers.Host(Path(folder), cleanup)
            try:
                broker = start(root.node("broker"))
                throughput(root, broker, runs, scale)
                memory(root, broker, scale)
            except peers.PeerError as error:
                raise SystemExit(str(error)) from error
