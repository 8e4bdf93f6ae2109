#!/usr/bin/python3
"""A producer and a consumer that connect again by themselves, as Proton does it.

    reconnect.py URL ADDRESS TIMES

They pass numbered messages until each has been told TIMES times to connect
again and all messages have been accepted. What was not accepted is sent again.
"""

import collections
import json
import sys

from proton import Message
from proton.handlers import MessagingHandler
from proton.reactor import Container

LIMIT = 60  # seconds
AHEAD = 50  # messages on their way


class Reconnecting(MessagingHandler):
    def __init__(self, url, address, times):
        super().__init__(prefetch=20)
        self.url, self.address, self.times = url, address, int(times)
        self.opened = collections.Counter()
        self.total = 0                # numbers given so far
        self.again = []               # of messages that are to be sent again
        self.waiting = {}             # numbers by delivery tag
        self.accepted = set()
        self.received = collections.Counter()

    def on_start(self, event):
        self.limit = event.container.schedule(LIMIT, self)
        self.receiver = event.container.create_receiver(self.url, self.address)
        self.sender = event.container.create_sender(self.url, self.address)

    def on_connection_opened(self, event):
        self.opened[event.connection == self.sender.connection] += 1
        self.end_if_done()

    def on_sendable(self, event):
        while event.sender.credit and len(self.waiting) < AHEAD:
            if self.again:
                number = self.again.pop()
            elif min(self.opened[True], self.opened[False]) <= self.times:
                number, self.total = self.total, self.total + 1
            else:
                return
            self.waiting[event.sender.send(Message(body=number)).tag] = number

    def on_message(self, event):
        self.received[event.message.body] += 1

    def on_settled(self, event):
        if not event.link.is_sender:
            return
        number = self.waiting.pop(event.delivery.tag, None)
        if number is None:
            return  # of a connection that is gone
        if str(event.delivery.remote_state) == "ACCEPTED":
            self.accepted.add(number)
        else:
            self.again.append(number)
        self.on_sendable(event)
        self.end_if_done()

    def end_if_done(self):
        # The last reconnection may come before or after the last outcome.
        if len(self.accepted) == self.total and min(self.opened[True], self.opened[False]) > self.times:
            self.limit.cancel()
            self.receiver.connection.close()
            self.sender.connection.close()

    def on_disconnected(self, event):
        if event.connection == self.sender.connection:
            self.again += self.waiting.values()
            self.waiting.clear()

    def on_timer_task(self, event):
        raise Exception("not done within %d seconds: %s" % (LIMIT, self.report()))

    def report(self):
        return {
            "sent": self.total, "missing": self.total - len(self.received), "twice": sum(self.received.values()) - len(self.received),
            "opened": sorted(self.opened.values()),
        }


handler = Reconnecting(*sys.argv[1:])
Container(handler).run()
print(json.dumps(handler.report(), sort_keys=True))
