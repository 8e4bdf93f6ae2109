"""The Proton applications of sigterm_test.go, which describes the commands and the events."""

import collections
import threading

from proton import Message, SSLDomain
from proton.handlers import MessagingHandler
from proton.reactor import AtMostOnce
from reactor_thread import reactor

events = collections.deque()
stopping = threading.Event()


class Application(MessagingHandler):
    """Sends and receives on one connection. After a reconnection it resends what has no outcome."""

    def __init__(self, name, mode, queue, urls, user, password):
        super().__init__()
        self.name, self.presettled = name, mode == "presettled"
        self.count, self.connected = 0, False
        self.unanswered, self.again = {}, []
        self.container = reactor().container
        tls = SSLDomain(SSLDomain.MODE_CLIENT)
        tls.set_peer_authentication(SSLDomain.ANONYMOUS_PEER)
        connection = self.container.connect(
            urls=urls.split(","), user=user, password=password, allowed_mechs="PLAIN", ssl_domain=tls, handler=self)
        self.sender = self.container.create_sender(connection, queue, name="out", options=AtMostOnce() if self.presettled else None)
        self.container.create_receiver(connection, queue, name="in")
        self.on_timer_task(None)

    def on_timer_task(self, event):
        self.container.schedule(0.02, self)
        if not self.connected or self.sender.credit <= 0 or (stopping.is_set() and not self.again):
            return
        if not self.again:
            self.count += 1
        body = self.again.pop(0) if self.again else f"{self.name}/{self.count}"
        delivery = self.sender.send(Message(body=body, durable=True))
        if self.presettled:
            events.append("sent:" + body)
        else:
            self.unanswered[delivery] = body

    def on_sendable(self, event):
        self.connected = True

    def on_settled(self, event):
        body = self.unanswered.pop(event.delivery, None)
        if body:
            events.append(("sent:" if event.delivery.remote_state == event.delivery.ACCEPTED else "error:") + body)

    def on_disconnected(self, event):
        if self.presettled:
            events.append(f"last:{self.name}/{self.count}")
        self.connected = False
        # The library itself sends those that it has not written yet.
        self.again += [self.unanswered.pop(delivery) for delivery in list(self.unanswered) if not delivery.pending]

    def on_message(self, event):
        events.append(("marked:" if event.message.delivery_count else "got:") + event.message.body)


commands = {
    "roaming-start": lambda *args: reactor().call(lambda: Application(*args)),
    "roaming-events": lambda: "events " + " ".join(events.popleft() for _ in range(len(events))),
    "roaming-stop": stopping.set,
}
