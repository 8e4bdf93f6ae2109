#!/usr/bin/python3
"""Sends messages to an address: sender.py [URL [COUNT]]

    sender.py amqp://127.0.0.1:5672/hello 3

Needs Debian's package python3-qpid-proton.
"""

import sys

from proton import Message, Url
from proton.handlers import MessagingHandler
from proton.reactor import Container


class Sender(MessagingHandler):
    def __init__(self, url, count):
        super().__init__()
        self.url = Url(url)
        self.count = count
        self.sent = 0
        self.decided = 0

    def on_start(self, event):
        connection = event.container.connect(self.url, reconnect=False)
        event.container.create_sender(connection, self.url.path)
        self.waiting = event.container.schedule(2, self)

    def on_timer_task(self, event):
        print("waiting for credit: '%s' has no receiver, or its queue is full" % self.url.path, file=sys.stderr)

    def on_sendable(self, event):
        # The router grants credit once somebody receives from the address.
        self.waiting.cancel()
        while event.sender.credit and self.sent < self.count:
            self.sent += 1
            # Durable: a queue that has a disk stores it, then accepts.
            event.sender.send(Message(body="message %d" % self.sent, durable=True))

    def on_settled(self, event):
        print("message", event.delivery.tag, "was", str(event.delivery.remote_state).lower())
        if event.delivery.remote_state != event.delivery.ACCEPTED:
            sys.exit("the message may not have arrived: send it again")
        self.decided += 1
        if self.decided == self.count:
            event.connection.close()

    def on_link_error(self, event):
        sys.exit("refused: %s" % event.link.remote_condition.description)

    def on_transport_error(self, event):
        sys.exit("%s: %s" % (self.url, event.transport.condition.description))


url, count = (sys.argv[1:] + ["amqp://127.0.0.1:5672/hello", "1"][len(sys.argv) - 1:])[:2]
try:
    Container(Sender(url, int(count))).run()
except KeyboardInterrupt:
    pass
