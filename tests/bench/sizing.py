"""Measure the memory and disk space that docs/reference/details/sizing.md calculates with.

This is the part "sizing" of queues.py. Each figure has its own router, and is the difference to one without a load.
"""

import json
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import peers

CONNECTIONS = 4000
LINKS = 50_000
QUEUES = 10_000
MESSAGES = 300_000
BODY = 100  # bytes

# An idle router has returned its free memory by then.
REST_SECONDS = 30


@dataclass(frozen=True)
class Router:
    host: peers.Host
    port: int
    pid: int

    def memory(self) -> int:
        """Return the resident bytes that are not pages of files."""
        status = Path(f"/proc/{self.pid}/status").read_text().split()
        return 1024 * int(status[status.index("RssAnon:") + 1])

    def hold(self, port: int, *options: str, address: str = "idle") -> None:
        """Open connections and links, which stay until the host is cleaned up."""
        command = [str(peers.BIN / "amqpload"), "-hold=10m", *options]
        load = subprocess.Popen(
            [*command, f"127.0.0.1:{port}", address],
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self.host.cleanup.callback(peers.kill, load)
        if not (load.stdout and load.stdout.readline()):
            raise peers.PeerError(f"amqpload {' '.join(options)} failed")

    def fill(self, kind: str) -> None:
        options = "-receivers=0", f"-count={MESSAGES}", f"-size={BODY}"
        durable = f"-durable={kind == 'durable'}"
        at = f"127.0.0.1:{self.port}"
        output = peers.run(peers.BIN / "amqpload", *options, durable, at, kind)
        if json.loads(output)["accepted"] != MESSAGES:
            raise peers.PeerError(f"the queue was not filled: {output.strip()}")


def start(root: peers.Host, name: str, more: Sequence[peers.Section] = ()) -> Router:
    host = root.node(name)
    return Router(
        host, *peers.serve_qdrouter(host, peers.BIN / "qdrouterd", name, more)
    )


def tls_listener(host: peers.Host, port: int) -> list[peers.Section]:
    key, certificate = host.folder / "key.pem", host.folder / "cert.pem"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    peers.run("openssl", *request.split(), "-keyout", key, "-out", certificate)
    profile = {"name": "p", "certFile": certificate, "privateKeyFile": key}
    return [
        ("sslProfile", dict(profile)),
        ("listener", {"host": "127.0.0.1", "port": port, "sslProfile": "p"}),
    ]


def measure() -> None:
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sizing"))
        root, secure_port = peers.Host(Path(folder), cleanup), peers.free_port()
        empty, plain, links, transient, durable = (
            start(root, name)
            for name in ("empty", "plain", "links", "transient", "durable")
        )
        secure = start(root, "secure", tls_listener(root, secure_port))
        queues = start(
            root, "queues", [("queue", {"name": f"q{i}"}) for i in range(QUEUES)]
        )
        plain.hold(plain.port, f"-idle={CONNECTIONS}")
        secure.hold(secure_port, "-tls", f"-idle={CONNECTIONS}")
        links.hold(links.port, "-idle=50", f"-links={LINKS // 50}")
        transient.fill("transient")
        durable.fill("durable")
        time.sleep(REST_SECONDS)

        base = empty.memory()
        print(f"{'Router with a broker':44}{base / 2**20:8.1f} MiB")
        for title, router, count in (
            ("Connection with its first link", plain, CONNECTIONS),
            ("The same with TLS", secure, CONNECTIONS),
            ("Additional link with its own address", links, LINKS),
            ("Idle declared queue", queues, QUEUES),
        ):
            print(f"{title:44}{(router.memory() - base) / count / 1024:8.1f} KiB")
        stored = (durable.host.folder / "data/queues.db").stat().st_size
        for title, size in (
            (
                "Non-durable message, besides its body",
                transient.memory() - base - BODY * MESSAGES,
            ),
            ("Durable message", durable.memory() - base),
            ("Durable message on disk, besides its body", stored - BODY * MESSAGES),
        ):
            print(f"{title:44}{size / MESSAGES:8.0f} bytes")
