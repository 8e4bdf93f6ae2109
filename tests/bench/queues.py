#!/usr/bin/python3
"""Measure the router's own queues and print the results.

usage: queues.py [--runs 5] [--scale 1.0] [--other QDROUTERD] [compare] [replicated] [cloud] [patterns] [fanout] [costs] [retained] [lines] [jobs] [autolinks] [latency] [alone] [network] [cluster] [failover] [joining] [sites] [size] [sizing]

"make bench-queues" builds what it needs. The part compare measures the queues beside other brokers, replicated three nodes beside
RabbitMQ, and fanout a topic; see peers.py. The part patterns measures what applications do; see applications.py.
The part cloud measures three nodes with slow syncs and a distance between them; see cloud.py.
The part costs measures the CPU time of a lone durable send, and of topics with many subscriptions; see costs.py.
The part retained measures a new subscriber of a topic with retained values; see retained.py.
The part lines measures qdmanage send, receive and create --stdin; see lines.py.
The part jobs measures an operator's jobs at two sizes; see jobs.py.
The part autolinks measures a router in front of other brokers; see autolinks.py.
Then the router alone: one message at a time; a million waiting messages, a restart with
them, 10,000 and 50,000 queues; a cluster of three, a change of its leader, a fourth member; a queue with a copy at a second site; what an idle
queue and the code of the broker take; the memory of connections, links, queues and messages. Without the name of a part, all are measured.
"""
import argparse, json, os, re, shutil, signal, socket, statistics, subprocess, tempfile, threading, time, urllib.request

import applications, autolinks as external, cloud as distant, costs as expense, jobs as operations, lines as tools, peers, retained as values, sizing as footprint

HERE = os.path.dirname(os.path.abspath(__file__))
BIN = os.path.join(HERE, '../../bin')
DIR = tempfile.mkdtemp(prefix='queues')
running = []


def free_port():
    s = socket.socket(); s.bind(('127.0.0.1', 0)); p = s.getsockname()[1]; s.close(); return p


def start(name, args):
    log = open(os.path.join(DIR, name + '.log'), 'a')
    env = {**os.environ, 'STATE_DIRECTORY': DIR}
    p = subprocess.Popen(args, stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True, env=env)
    running.append(p)
    return p


def stop(p, sig=signal.SIGTERM):
    if p.poll() is None:
        os.killpg(p.pid, sig)
    p.wait()
    running.remove(p)


def listens(port, name, limit=120):
    """Returns after how many seconds something listens there."""
    began = time.monotonic()
    while time.monotonic() - began < limit:
        try:
            socket.create_connection(('127.0.0.1', port), 0.2).close()
            return time.monotonic() - began
        except OSError:
            time.sleep(0.002)
    raise SystemExit('%s does not listen; see %s' % (name, DIR))


def section(kind, **attributes):
    return kind + ' {\n' + ''.join('    %s: %s\n' % a for a in attributes.items()) + '}\n'


def router(name, queues, durable, more='', mode='standalone', **settings):
    """Returns the command of a router with these queues, which have these settings, and more sections; and its port."""
    port, path = free_port(), os.path.join(DIR, name + '.conf')
    with open(path, 'w') as f:
        f.write('router {\n    mode: %s\n    id: %s\n}\nlistener {\n    host: 127.0.0.1\n    port: %d\n    authenticatePeer: no\n'
                '    saslMechanisms: ANONYMOUS\n}\nlog {\n    module: DEFAULT\n    enable: warning+\n}\nbroker {\n    name: b\n%s}\n'
                % (mode, name, port, '    dataDir: %s\n' % os.path.join(DIR, name) if durable else ''))
        f.write(more + ''.join(section('queue', name=q, maxSize=0, durable=durable and 'transient' not in q and '4x4' not in q, **settings) for q in queues))
    return [os.path.join(BIN, 'qdrouterd'), '-c', path], port


def serve(name, *args, **settings):
    """Starts what router makes, and returns the process and its address."""
    command, port = router(name, *args, **settings)
    p = start(name, command)
    listens(port, name)
    return p, '127.0.0.1:%d' % port


def query(at, kind):
    r = subprocess.run([os.path.join(BIN, 'qdmanage'), '-b', at, 'query', '--type', kind], capture_output=True, text=True, check=True)
    return json.loads(r.stdout or '[]')


def until(what, found):
    for _ in range(1200):
        if result := found():
            return result
        time.sleep(0.05)
    raise SystemExit('waited in vain for %s; see %s' % (what, DIR))


def load(*args):
    r = subprocess.run([os.path.join(BIN, 'amqpload'), '-deadline', '60s', *map(str, args)], capture_output=True, text=True)
    try:
        out = json.loads(r.stdout)
    except ValueError:
        raise SystemExit('amqpload %s: %s' % (' '.join(map(str, args)), r.stderr[-300:]))
    if out.get('status') != 'complete':
        print('left out, not complete: amqpload %s: %s' % (' '.join(map(str, args)), out))
        return None
    return out


def figures(rates):
    return '%s (%s to %s)' % tuple(format(int(v), ',') for v in (statistics.median(rates), min(rates), max(rates)))


def fsyncs():
    """Two fsyncs of a page each, in microseconds: the median."""
    f = os.open(os.path.join(DIR, 'probe'), os.O_RDWR | os.O_CREAT)
    os.write(f, bytes(1 << 20)); os.fsync(f)
    took = []
    for i in range(500):
        began = time.perf_counter()
        for _ in range(2):
            os.pwrite(f, bytes(4096), 4096 * (i % 256)); os.fsync(f)
        took.append(time.perf_counter() - began)
    os.close(f)
    return statistics.median(took) * 1e6


def resident(p, field='VmRSS'):
    return next(int(l.split()[1]) for l in open('/proc/%d/status' % p.pid) if l.startswith(field)) / 1024


def compare(a):
    peers.compare(a.runs, a.scale)


def replicated(a):
    peers.replicated(a.runs, a.scale, a.other)


def cloud(a):
    distant.measure(a.case or [distant.Case()], a.runs, a.scale, a.other, not a.no_rabbitmq)


def patterns(a):
    applications.compare(a.runs, a.scale, a.other)


def fanout(a):
    peers.fan_out(a.runs, a.scale)


def costs(a):
    expense.compare(a.runs, a.scale, a.other)


def lines(a):
    tools.compare(a.runs, a.scale, a.other)


def jobs(a):
    operations.compare(a.runs, a.scale, a.other)


def retained(a):
    values.compare(a.runs, a.scale)


def autolinks(a):
    external.measure(a.runs, a.scale)


def latency(a):
    _, at = serve('single', ['durable', 'transient'], True)
    time.sleep(1)
    accepted = lambda *args: load('-single', '-count', 500, *args)['latency_us_p50']
    rounds = [(fsyncs(), accepted('-durable', at, 'durable'), accepted(at, 'transient')) for _ in range(3 * a.runs)]
    probe, durable, transient = map(statistics.median, zip(*rounds))
    print('one message at a time: a commit takes %d us at most (asked: two fsyncs, %.0f us); the client has its accept after %.0f us, '
          'and after %.0f us without the disk (medians)' % (query(at, 'broker')[0]['commitLatencyP50'], probe, durable, transient))


def alone(a):
    command, port = router('waiting', ['q'], True)
    p = start('waiting', command)
    listens(port, 'the router')
    time.sleep(1)
    load('-durable', '-receivers', 0, '-count', 1000000, '127.0.0.1:%d' % port, 'q')
    time.sleep(2)  # all are in the file by then
    print('a million waiting messages: %.0f MiB resident at most' % resident(p, 'VmHWM'), end='')
    for how, sig in ('stopped', signal.SIGTERM), ('killed', signal.SIGKILL):
        stop(p, sig)
        p = start('waiting', command)
        took = listens(port, 'the router')
        time.sleep(1)
        print('; %s, it listens again after %.2f s with %.0f MiB' % (how, took, resident(p)), end='')
    print(' (asked: 150 MiB, 3 s)')
    stop(p)
    for kind in 'transient', 'durable':
        command, port = router('many-' + kind, ['q%d' % i for i in range(10000)], kind == 'durable')
        p = start('many', command)
        took = listens(port, 'the router')
        print('10,000 queues, %s: it listens after %.2f s (asked: 2 s)' % (kind, took))
        time.sleep(2)
        stop(p)
    command, port = router('declared', ['q%d' % i for i in range(50000)], True)
    took = []
    for _ in range(1 + a.runs):  # the first start creates the queues
        p = start('declared', command)
        listens(port, 'the router')
        load('-single', '-count', 1, '127.0.0.1:%d' % port, 'q49999')
        time.sleep(2)
        took.append(applications.counters([p.pid]).cpu)
        stop(p)
    print('50,000 durable queues: a restart takes %.1f s of CPU time (median; target: 5 s)' % statistics.median(took[1:]))


def network(a):
    """Queue throughput at the hosting router and at its neighbour, and how soon the neighbour can use 10,000 queues."""
    builds = {'ours': os.path.join(BIN, 'qdrouterd'), **({'other': a.other} if a.other else {})}

    def pair(name, program, queues, durable):
        inter = free_port()
        host, here = router(name + '-a', queues, durable, section('listener', host='127.0.0.1', port=inter, role='inter-router'), mode='interior')
        # A build without the queue directory needs the waypoint address.
        near, there = router(name + '-b', [], False, section('connector', host='127.0.0.1', port=inter, role='inter-router')
                             + section('address', prefix='q', waypoint='yes'), mode='interior')
        processes = [start(name, [program] + host[1:])]
        loaded = listens(here, name)
        began = time.monotonic()
        processes.append(start(name, [program] + near[1:]))
        listens(there, name)
        load('-single', '-count', 1, '127.0.0.1:%d' % there, queues[-1])
        return processes, '127.0.0.1:%d' % here, '127.0.0.1:%d' % there, loaded, time.monotonic() - began

    shapes = {'transient': [], 'durable': ['-durable'], '4x4': ['-senders', 4, '-receivers', 4],
              'transient-4k': ['-size', 4096], 'durable-4k': ['-durable', '-size', 4096]}
    pairs = {name: pair(name, program, ['q.%s.%d' % (s, i) for s in shapes for i in (1, 2)] + ['q.probe'], True) for name, program in builds.items()}
    time.sleep(5)
    rates = {}
    for _ in range(a.runs):
        for shape, args in shapes.items():
            for hops in 1, 2:
                for name in builds:
                    out = load(*args, '-count', int((80000 if '-size' in args else 400000) * a.scale), pairs[name][hops], 'q.%s.%d' % (shape, hops))
                    rates.setdefault((shape, hops), {}).setdefault(name, []).append(out['msgs_per_s'] if out else 0)
    for (shape, hops), row in rates.items():
        print('%-12s %d router(s)  ' % (shape, hops) + ''.join('%s %-32s' % (name, figures(r)) for name, r in row.items()))
    for name, program in builds.items():
        for p in pairs[name][0]:
            stop(p)
    for name, program in builds.items():
        processes, _, _, loaded, known = pair('many-' + name, program, ['q.%d' % i for i in range(10000)], False)
        print('%s: 10,000 queues are loaded in %.2f s; a new neighbour sends to the last after %.2f s' % (name, loaded, known))
        for p in processes:
            stop(p)


def rate(a, at, queue, count):
    return load('-durable', '-count', int(count * a.scale), at, queue)['msgs_per_s']


def cluster(a):
    members = ','.join('n%d=127.0.0.1:%d' % (i, free_port()) for i in range(3))
    ats = [serve('n%d' % i, ['q'], True, section('brokerCluster', name='c', member='n%d' % i, members=members))[1] for i in range(3)]
    leader = lambda: until('a leader', lambda: [at for at in ats if query(at, 'queue')])[0]
    rates = [rate(a, leader(), 'q', 100000) for _ in range(a.runs)]
    print('a cluster of three: %s messages/s (asked: 5,000); two fsyncs: %.0f us' % (figures(rates), fsyncs()))


def member(i, ports):
    return section('brokerCluster', name='c', member='n%d' % i, members=','.join('n%d=127.0.0.1:%d' % m for m in enumerate(ports)))


def leading(ats):
    """Waits until all these members lead or follow, and returns the number of the one that leads."""
    def whole():
        states = [query(at, 'brokerCluster')[0]['status'] for at in ats]
        return sorted(states) == ['ACTIVE'] + ['READY'] * (len(ats) - 1) and query(ats[states.index('ACTIVE')], 'queue') and states
    return until('a whole cluster', whole).index('ACTIVE')


def failover(a):
    ports, hub = [free_port() for _ in range(3)], dict(host='127.0.0.1', port=free_port(), role='inter-router')
    _, front = serve('front', [], False, section('listener', **hub) + section('address', prefix='q', waypoint='yes'), 'interior')
    begin = lambda i: serve('mortal%d' % i, ['q'], True, member(i, ports) + section('connector', **hub), 'interior')
    members, count = [begin(i) for i in range(3)], 3000
    for event in 'transfer', 'kill':
        pauses, unaccepted, repeated = [], 0, 0
        for _ in range(4 * a.runs):
            i = leading([at for _, at in members])
            until('the network', lambda: len(query(front, 'router.node')) == 4)
            out = {}
            traffic = threading.Thread(target=lambda: out.update(load('-durable', '-rate', 1000, '-count', count, front, 'q') or {}))
            traffic.start()
            time.sleep(2)
            if event == 'kill':
                stop(members[i][0], signal.SIGKILL)
            else:
                subprocess.run([os.path.join(BIN, 'qdcluster'), members[i][1], '--transfer', 'n%d' % ((i + 1) % 3)], capture_output=True, check=True)
            traffic.join()
            if not out:
                raise SystemExit('the load did not complete after a leader %s; see %s' % (event, DIR))
            if event == 'kill':
                members[i] = begin(i)
            left = query(members[leading([at for _, at in members])][1], 'queue')[0]['msgDepth']
            pauses.append(out['longest_pause_s'])
            unaccepted += count - out['accepted']
            repeated += out['received'] + out['repeated'] + left - out['accepted']
        print('leader %s, %d times: a consumer at another router pauses for %.2f s (median) and at most %.2f s; %d sends not accepted, %d messages repeated'
              % (event, len(pauses), statistics.median(pauses), max(pauses), unaccepted, repeated))


def joining(a):
    ports = [free_port() for _ in range(4)]
    begin = lambda i, members: serve('joining%d' % i, ['q', 'waiting'], True, member(i, ports[:members]))[1]
    ats, count = [begin(i, 3) for i in range(3)], int(400000 * a.scale)
    at = ats[leading(ats)]
    load('-durable', '-receivers', 0, '-count', count, at, 'waiting')
    outcomes = {}
    traffic = threading.Thread(target=lambda: outcomes.update(load('-durable', '-rate', 2000, '-count', 20000, at, 'q') or {}))
    traffic.start()
    began = time.monotonic()
    new = begin(3, 4)
    until('the new member', lambda: query(new, 'brokerCluster')[0]['status'] == 'READY')
    took = time.monotonic() - began
    traffic.join()
    print('a fourth member, at %d messages, is ready after %.1f s (asked: 10 s); of 20000 more, %s were accepted meanwhile; two fsyncs: %.0f us'
          % (count, took, outcomes.get('accepted'), fsyncs()))


def size(a):
    def taken(n):
        p, _ = serve('idle%d' % n, ['q%d' % i for i in range(n)], False, waypoint='no')
        time.sleep(2)
        return resident(p, 'RssAnon')
    print('an idle queue without an address: %.1f KiB resident, with its section of the file (the 2 KB asked of the broker: TestMemoryOfIdleQueues)'
          % ((taken(10001) - taken(1)) * 1024 / 10000))
    # There is no router without a broker to compare with: tables and constants are taken to grow as the code does.
    program, stripped = os.path.join(BIN, 'qdrouterd'), os.path.join(DIR, 'stripped')
    subprocess.run(['strip', '-o', stripped, program], check=True)
    code = re.findall(r'(\d+) [Tt] (.*)', subprocess.check_output(['go', 'tool', 'nm', '-size', program], text=True))
    share = sum(int(n) for n, name in code if re.search('qdrouter/broker|hashicorp/|armon/|bolt', name)) / sum(int(n) for n, _ in code)
    print('the broker and its engines: %.0f %% of the code, about %.1f MB of the stripped program (asked: 3 MB)' % (100 * share, share * os.path.getsize(stripped) / 1e6))


def sizing(a):
    footprint.measure()


def sites(a):
    _, memory = serve('memory', ['q'], False)
    _, plain = serve('plain', ['q'], True)
    _, source = serve('source', ['q'], True, section('replicationSource', name='events'), generateQueueEvents=2)
    web = free_port()
    _, backup = serve('backup', [], True, section('listener', host='127.0.0.1', port=web, http='yes')
                      + section('connector', name='source', role='route-container', host='127.0.0.1', port=source.split(':')[1])
                      + section('replicationBridge', name='bridge', source='events', connector='source'))
    until('the copy', lambda: query(backup, 'queue'))
    rounds = []
    for _ in range(a.runs):
        rounds.append([rate(a, at, 'q', 300000) for at in (memory, plain, source)])
        until('the last events', lambda: query(source, 'replicationSource')[0]['events'] == 0)
    fast, without, copied = map(statistics.median, zip(*rounds))
    print('a durable queue: %.0f messages/s, %.0f %% of one in memory (asked: 40 %%); with a copy: %.0f, %.0f %% less (asked: 33 %%); two fsyncs: %.0f us'
          % (without, 100 * without / fast, copied, 100 - 100 * copied / without, fsyncs()))
    half = threading.Thread(target=load, args=('-durable', '-rate', copied / 2, '-count', int(copied * a.runs), source, 'q'))
    half.start()
    time.sleep(0.5)
    lags = []
    while half.is_alive():
        metrics = urllib.request.build_opener(urllib.request.ProxyHandler({})).open('http://127.0.0.1:%d/metrics' % web).read().decode()
        lags.append(1000 * float(re.search(r'^qdr_replication_lag_seconds\S* (\S+)', metrics, re.M)[1]))
        time.sleep(0.02)
    print('at half of that the copy is %.0f ms behind, and %.0f ms in 99 of 100 looks (asked: 50 ms)' % (statistics.median(lags), sorted(lags)[len(lags) * 99 // 100]))


def main():
    parts = {part.__name__: part for part in (compare, replicated, cloud, patterns, fanout, costs, retained, lines, jobs, autolinks, latency, alone, network, cluster, failover, joining, sites, size, sizing)}
    p = argparse.ArgumentParser()
    p.add_argument('--runs', type=int, default=5)
    p.add_argument('--scale', type=float, default=1.0, help='of the number of messages')
    p.add_argument('--other', default='', help='another qdrouterd, which the parts network, replicated, cloud, patterns, costs, lines and jobs measure in alternating runs')
    p.add_argument('--case', action='append', type=distant.parse_case, metavar='LEADER,FOLLOWERS,TRIP',
                   help='for the part cloud: the sync times and the round trip in ms (default: 10,10,1); may be repeated')
    p.add_argument('--no-rabbitmq', action='store_true', help='leave RabbitMQ out of the part cloud')
    p.add_argument('parts', nargs='*', default=list(parts))
    a = p.parse_args()
    try:
        for name in a.parts:
            parts[name](a)
            for p in list(running):
                stop(p)
    finally:
        for p in list(running):
            stop(p, signal.SIGKILL)
    shutil.rmtree(DIR)


main()
