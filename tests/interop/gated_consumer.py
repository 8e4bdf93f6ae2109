"""Consumes messages with Proton up to a limit, and has no recovery code. consumer_test.go describes the commands."""

import collections

from reactor_thread import reactor
from watched_client import WatchedClient


class GatedConsumer(WatchedClient):
    def __init__(self, queue):
        super().__init__(auto_accept=False)
        self.queue = queue
        self.prefetched = collections.deque()  # of (delivery, body)
        self.limit = 0
        self.processed = []  # bodies; guarded by lock

    def open_link(self, connection):
        reactor().container.create_receiver(connection, self.queue)

    def on_message(self, event):
        self.prefetched.append((event.delivery, event.message.body))
        self.process()

    def set_limit(self, limit):
        self.limit = limit
        self.process()

    def process(self):
        with self.lock:
            while self.prefetched and len(self.processed) < self.limit:
                delivery, body = self.prefetched.popleft()
                self.processed.append(body)
                self.accept(delivery)


by_queue = {}


def start(url, queue):
    by_queue[queue] = GatedConsumer(queue)
    by_queue[queue].start(url)
    return "started"


def set_limit(queue, limit):
    reactor().call(lambda: by_queue[queue].set_limit(int(limit)))
    return "set"


def status(queue):
    consumer = by_queue[queue]
    consumer.raise_failure()
    with consumer.lock:
        return " ".join(consumer.processed)


commands = {"consumer-start": start, "consumer-limit": set_limit, "consumer-status": status}
