#!/usr/bin/python3
"""Measure AMQP 1.0 routers side by side, scenario by scenario, in alternating runs.

usage: bench.py --router NAME='COMMAND WITH {conf}' [--router NAME=...] [--release] [--haproxy]
                [--runs 3] [--scale 1.0] [scenario ...]

"make bench" builds the load, and measures the router of this repository; BENCH has further arguments.

COMMAND starts one router in the foreground; {conf} becomes the path of its qdrouterd.conf. With two or more
routers every run measures each of them once, in turn, so that a drift of the machine touches all alike.
--release adds the last release. --haproxy adds a plain relay of bytes to the scenarios with one sender and one receiver.

Each row: messages/s, the routers' own CPU microseconds per message (all routers of the scenario together),
latency percentiles in microseconds, peak resident memory of the largest router in MiB; medians over the runs.
A row ends with the ratio to the first router named.
"""
import argparse, http.server, json, os, shlex, shutil, signal, socket, statistics, subprocess, sys, tempfile, threading, time

from builds import router_of

LOAD = os.path.join(os.path.dirname(os.path.abspath(__file__)), '../../bin/amqpload')
QDSTAT = os.path.join(os.path.dirname(LOAD), 'qdstat')
HAPROXY = shutil.which('haproxy', path=os.environ['PATH'] + ':/usr/sbin')
TICK = os.sysconf('SC_CLK_TCK')


def free_port():
    s = socket.socket(); s.bind(('127.0.0.1', 0)); p = s.getsockname()[1]; s.close(); return p


def conf(rid, mode, client, listen_ir=None, connect_ir=(), extra='', tls=False, ws=False, uplink='inter-router'):
    c = 'router {\n    mode: %s\n    id: %s\n}\n' % (mode, rid)
    if tls:
        c += 'sslProfile {\n    name: bench\n    certFile: cert.pem\n    privateKeyFile: key.pem\n}\n'
    c += 'listener {\n    host: 127.0.0.1\n    port: %d\n    authenticatePeer: no\n    saslMechanisms: ANONYMOUS\n    idleTimeoutSeconds: 120\n' % client
    c += '    http: yes\n' if ws else ''
    c += '    sslProfile: bench\n    requireSsl: yes\n}\n' if tls else '}\n'
    if listen_ir:
        c += 'listener {\n    host: 127.0.0.1\n    port: %d\n    role: %s\n    authenticatePeer: no\n    saslMechanisms: ANONYMOUS\n}\n' % (listen_ir, uplink)
    for i, p in enumerate(connect_ir):
        c += 'connector {\n    name: ir%d\n    host: 127.0.0.1\n    port: %d\n    role: %s\n    saslMechanisms: ANONYMOUS\n}\n' % (i, p, uplink)
    c += 'address {\n    prefix: multicast\n    distribution: multicast\n}\naddress {\n    prefix: closest\n    distribution: closest\n}\n'
    c += 'log {\n    module: DEFAULT\n    enable: warning+\n}\n' + extra
    return c


class Net:
    """A chain of n routers; clients enter at the first and, for receivers, the last. With edge the last is an
    edge router, and there are two."""

    def __init__(self, command, n, tls=False, ws=False, edge=False, extra=''):
        self.dir = tempfile.mkdtemp(prefix='bench')
        if tls:
            subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2',
                            '-subj', '/CN=localhost', '-keyout', 'key.pem', '-out', 'cert.pem'], cwd=self.dir, check=True, capture_output=True)
        self.ports = [free_port() for _ in range(n)]
        ir = [free_port() for _ in range(n)]
        self.procs = []
        for i in range(n):
            path = os.path.join(self.dir, 'R%d.conf' % i)
            with open(path, 'w') as f:
                mode = 'standalone' if n == 1 else 'edge' if edge and i else 'interior'
                f.write(conf('R%d' % i, mode, self.ports[i], ir[i] if i + 1 < n else None, [ir[i - 1]] if i else [],
                             extra=extra, tls=tls, ws=ws, uplink='edge' if edge else 'inter-router'))
            log = open(os.path.join(self.dir, 'R%d.log' % i), 'w')
            self.procs.append(subprocess.Popen(shlex.split(command.format(conf=path)), stdout=log, stderr=log, cwd=self.dir,
                                               env={**os.environ, 'STATE_DIRECTORY': self.dir}))
            self.wait(self.ports[i])
        if n > 1:
            time.sleep(4)

    def wait(self, port):
        for _ in range(200):
            try:
                socket.create_connection(('127.0.0.1', port), 0.2).close(); return
            except OSError:
                time.sleep(0.05)
        raise SystemExit('router did not start; see ' + self.dir)

    def cpu(self):
        t = 0
        for p in self.procs:
            f = open('/proc/%d/stat' % p.pid).read().rsplit(')', 1)[1].split()
            t += int(f[11]) + int(f[12])
        return t / TICK

    def rss(self, key='VmHWM'):
        return max(int(l.split()[1]) for p in self.procs for l in open('/proc/%d/status' % p.pid) if l.startswith(key)) / 1024

    def close(self):
        for p in self.procs:
            p.send_signal(signal.SIGTERM)
        for p in self.procs:
            try: p.wait(5)
            except subprocess.TimeoutExpired: p.kill(); p.wait()
        shutil.rmtree(self.dir)


class Relay(Net):
    """HAProxy in TCP mode, from the first port to the last, at which the load's receiver listens. Its
    default buffer of 16 KiB would make it slower than the router for large messages."""

    def __init__(self):
        self.dir, self.ports = tempfile.mkdtemp(prefix='bench'), [free_port(), free_port()]
        with open(os.path.join(self.dir, 'haproxy.cfg'), 'w') as f:
            f.write('global\n tune.bufsize 131072\nlisten relay\n mode tcp\n timeout connect 5s\n timeout client 120s\n timeout server 120s\n retries 0\n'
                    ' bind 127.0.0.1:%d\n server receiver 127.0.0.1:%d\n' % tuple(self.ports))
        self.procs = [subprocess.Popen([HAPROXY, '-q', '-db', '-f', f.name])]
        self.wait(self.ports[0])
        time.sleep(0.2)  # the relay of that probe must fail before the receiver listens


def can_relay(name):
    n, _, args, _ = SCENARIOS[name]
    return n == 1 and args.startswith('-senders 1 -receivers 1 ') and '-traced' not in args


# name: (routers in the chain, address, load arguments, message count); "down" and "up" are messages to an edge
# router's clients and from them, with an interior router at the other end; "queue" makes the address an
# embedded queue; "beside" measures while HEAVY loads another address; "tap" measures while qdstat taps the address q
HEAVY = '-senders 100 -receivers 100 -size 100 -count 1000000000 -deadline 60s'
SCENARIOS = {
    'one-unsettled':   (1, 'q', '-senders 1 -receivers 1 -size 100', 400000),
    'one-presettled':  (1, 'q', '-senders 1 -receivers 1 -size 100 -presettled', 400000),
    'one-traced':      (1, 'q', '-senders 1 -receivers 1 -size 100 -traced 1', 400000),
    'one-tapped':      (1, 'q', 'tap -senders 1 -receivers 1 -size 100', 400000),
    'one-beside-tap':  (1, 'other', 'tap -senders 1 -receivers 1 -size 100', 400000),
    'one-4x4':         (1, 'q', '-senders 4 -receivers 4 -size 100', 400000),
    'one-1k':          (1, 'q', '-senders 1 -receivers 1 -size 1024', 300000),
    'one-multicast10': (1, 'multicast.q', '-senders 1 -receivers 10 -multicast -size 100', 40000),
    'one-16k':         (1, 'q', '-senders 1 -receivers 1 -size 16384', 80000),
    'one-64k':         (1, 'q', '-senders 1 -receivers 1 -size 65536', 20000),
    'one-1MB':         (1, 'q', '-senders 1 -receivers 1 -size 1000000 -credit 20', 1500),
    'one-latency-2k':  (1, 'q', '-senders 1 -receivers 1 -size 100 -rate 2000', 10000),
    'rate-100':        (1, 'q', '-senders 1 -receivers 1 -size 100 -rate 100', 1500),
    'rate-10k':        (1, 'q', '-senders 1 -receivers 1 -size 100 -rate 10000', 50000),
    'rate-50k':        (1, 'q', '-senders 1 -receivers 1 -size 100 -rate 50000', 250000),
    'rate-2k-100x100': (1, 'q', '-senders 100 -receivers 100 -size 100 -rate 2000', 10000),
    'rate-10k-100x100': (1, 'q', '-senders 100 -receivers 100 -size 100 -rate 10000', 50000),
    'many-100x100':    (1, 'q', '-senders 100 -receivers 100 -size 100', 1000000),
    'many-1000x1000':  (1, 'q', '-senders 1000 -receivers 1000 -size 100', 1000000),
    'many-1000x1':     (1, 'q', '-senders 1000 -receivers 1 -size 100', 1000000),
    'many-1x1000':     (1, 'q', '-senders 1 -receivers 1000 -size 100', 100000),
    'many-100x100-c10': (1, 'q', '-senders 100 -receivers 100 -size 100 -credit 10', 300000),
    'many-1000x1000-c10': (1, 'q', '-senders 1000 -receivers 1000 -size 100 -credit 10', 500000),
    'many-1000x1-c10': (1, 'q', '-senders 1000 -receivers 1 -size 100 -credit 10', 300000),
    'many-1x1000-c10': (1, 'q', '-senders 1 -receivers 1000 -size 100 -credit 10', 100000),
    'many-quiet':      (1, 'quiet', 'beside -senders 1 -receivers 1 -size 100 -rate 200', 600),
    'many-tls':        (1, 'q', '-tls -senders 100 -receivers 100 -size 100', 600000),
    'many-two':        (2, 'q', '-senders 100 -receivers 100 -size 100', 600000),
    'many-queue':      (1, 'q', 'queue -senders 100 -receivers 100 -size 100', 600000),
    'queue-100':       (1, 'q', 'queue -senders 1 -receivers 1 -size 100 -unsettled 250', 400000),
    'queue-durable-4k': (1, 'q', 'queue -senders 1 -receivers 1 -size 4096 -unsettled 250 -durable', 100000),
    'two-unsettled':   (2, 'q', '-senders 1 -receivers 1 -size 100', 300000),
    'two-presettled':  (2, 'q', '-senders 1 -receivers 1 -size 100 -presettled', 400000),
    'two-4x4':         (2, 'q', '-senders 4 -receivers 4 -size 100', 300000),
    'two-1MB':         (2, 'q', '-senders 1 -receivers 1 -size 1000000 -credit 20', 1000),
    'edge-unsettled':  (2, 'q', 'down -senders 1 -receivers 1 -size 100', 300000),
    'edge-4x4':        (2, 'q', 'down -senders 4 -receivers 4 -size 100', 300000),
    'edge-1MB':        (2, 'q', 'down -senders 1 -receivers 1 -size 1000000 -credit 20', 1000),
    'edge-up-unsettled': (2, 'q', 'up -senders 1 -receivers 1 -size 100', 300000),
    'edge-up-4x4':     (2, 'q', 'up -senders 4 -receivers 4 -size 100', 300000),
    'edge-up-1MB':     (2, 'q', 'up -senders 1 -receivers 1 -size 1000000 -credit 20', 1000),
    'three-latency-2k': (3, 'q', '-senders 1 -receivers 1 -size 100 -rate 2000', 10000),
    'idle-links':      (1, 'idle', '-idle 500 -links 20 -hold 2s', 10000),
    'ws-unsettled':    (1, 'q', '-ws -senders 1 -receivers 1 -size 100', 400000),
    'ws-4x4':          (1, 'q', '-ws -senders 4 -receivers 4 -size 100', 400000),
    'ws-1MB':          (1, 'q', '-ws -senders 1 -receivers 1 -size 1000000 -credit 20', 1500),
    'tls-unsettled':   (1, 'q', '-tls -senders 1 -receivers 1 -size 100', 400000),
    'tls-1MB':         (1, 'q', '-tls -senders 1 -receivers 1 -size 1000000 -credit 20', 1000),
    'tls-latency-2k':  (1, 'q', '-tls -senders 1 -receivers 1 -size 100 -rate 2000', 10000),
    'tls-connects':    (1, 'idle', '-tls -idle 500 -links 1 -hold 1s', 500),
}


class Collector(http.server.BaseHTTPRequestHandler):
    """Takes spans, and counts their octets."""
    protocol_version = 'HTTP/1.1'
    octets = 0

    def do_POST(self):
        Collector.octets += len(self.rfile.read(int(self.headers['Content-Length'])))
        self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n')


def run(command, name, scale, extra):
    n, address, args, count = SCENARIOS[name]
    way = args.split()[0] if args[0] != '-' else ''
    args = args[len(way):]
    if way == 'queue':
        extra += 'broker {\n    dataDir: data\n}\n' * ('-durable' in args) + 'queue {\n    name: %s\n    durable: %s\n}\n' % (address, '-durable' in args)
    if not command:  # the sender gets the credit that a router would give it, unless its receiver gives less
        args = '-direct -credit 250 ' + args
    net = Relay() if not command else Net(command, n, '-tls' in args, '-ws' in args, edge=way in ('up', 'down'), extra=extra)
    heavy = None
    send, receive = (net.ports[-1], net.ports[0]) if way == 'up' else (net.ports[0], net.ports[-1])
    try:
        if way == 'beside':
            heavy = subprocess.Popen([LOAD, *HEAVY.split(), '127.0.0.1:%d' % send, 'q'], stdout=subprocess.DEVNULL)
        if way == 'tap':
            heavy = subprocess.Popen([QDSTAT, '-b', '127.0.0.1:%d' % send, '--tap', 'q'], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        if way in ('beside', 'queue', 'tap'):
            time.sleep(1)
        if heavy and heavy.poll() is not None:
            return {'error': os.path.basename(heavy.args[0]) + ' has ended early'}
        c0 = net.cpu()
        base = net.rss('VmRSS')
        count = max(200, int(count * scale))
        cmd = [LOAD] + args.split()
        if '-idle' not in args:
            cmd += ['-count', str(count), '-deadline', '100s']
        if len(net.ports) > 1:
            cmd += ['-recv-at', '127.0.0.1:%d' % receive]
        r = subprocess.run(cmd + ['127.0.0.1:%d' % send, address], capture_output=True, text=True, timeout=240)
        if r.returncode or not r.stdout.strip():
            return {'error': (r.stderr or 'no output')[-160:].strip()}
        out = json.loads(r.stdout)
        out['cpu_us'] = (net.cpu() - c0) * 1e6 / max(1, out.get('received', out.get('links', 1)))
        out['rss'] = net.rss()
        if 'links' in out:
            out['kib_per_link'] = (net.rss() - base) * 1024 / out['links']
        return out
    finally:
        if heavy:
            heavy.kill(); heavy.wait()
        net.close()


def main():
    p = argparse.ArgumentParser()
    p.add_argument('--router', action='append', required=True)
    p.add_argument('--release', action='store_true', help='also measure the last release')
    p.add_argument('--haproxy', action='store_true', help='also measure HAProxy in TCP mode')
    p.add_argument('--runs', type=int, default=3)
    p.add_argument('--scale', type=float, default=1.0)
    p.add_argument('--tracing', metavar='NAME', help='the router that sends spans; one-traced has 1 %% of its messages traced')
    p.add_argument('--json')
    p.add_argument('scenarios', nargs='*')
    a = p.parse_args()
    named = [r.split('=', 1) for r in a.router]
    if a.release:
        named.append(('release', shlex.quote(str(router_of('release'))) + ' -c {conf}'))
    if a.haproxy and not HAPROXY:
        raise SystemExit('Install haproxy.')
    table, extra = {}, {}
    if a.tracing:
        collector = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Collector)
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        extra[a.tracing] = 'tracing {\n    endpoint: http://127.0.0.1:%d\n}\n' % collector.server_port
    for sc in a.scenarios or SCENARIOS:
        routers = named + [('haproxy', None)] * (a.haproxy and can_relay(sc))
        res = {name: [] for name, _ in routers}
        for _ in range(a.runs):
            for name, command in routers:
                res[name].append(run(command, sc, a.scale, extra.get(name, '')))
        table[sc] = {}
        first = None
        for name, _ in routers:
            good = [r for r in res[name] if 'error' not in r and r.get('status', 'complete') == 'complete']
            if not good:
                print('%-18s %-12s FAILED %s' % (sc, name, res[name][0].get('error') or json.dumps(res[name][0])), flush=True)
                continue
            med = {k: statistics.median(r[k] for r in good) for k in good[0] if isinstance(good[0][k], (int, float))}
            table[sc][name] = med
            first = first or med
            if 'links_per_s' in med:
                print('%-18s %-12s %8.0f links/s  cpu %6.1f us/link  %6.2f KiB/link  rss %5.0f MiB   x%.2f links/s, x%.2f KiB' % (
                    sc, name, med['links_per_s'], med['cpu_us'], med['kib_per_link'], med['rss'],
                    med['links_per_s'] / first['links_per_s'], med['kib_per_link'] / first['kib_per_link']), flush=True)
            else:
                print('%-18s %-12s %8.0f msg/s %8.1f MB/s  cpu %7.2f us/msg  p50 %8.0f p99 %8.0f p99.9 %8.0f us  rss %5.0f MiB   x%.2f msg/s, x%.2f cpu, x%.2f p99  (%d/%d runs)' % (
                    sc, name, med['msgs_per_s'], med['mb_per_s'], med['cpu_us'], med['latency_us_p50'], med['latency_us_p99'], med['latency_us_p999'], med['rss'],
                    med['msgs_per_s'] / first['msgs_per_s'], med['cpu_us'] / first['cpu_us'], med['latency_us_p99'] / max(1, first['latency_us_p99']), len(good), a.runs), flush=True)
    if a.tracing:
        print('%d octets of spans came' % Collector.octets)
    if a.json:
        json.dump(table, open(a.json, 'w'), indent=1)


main()
