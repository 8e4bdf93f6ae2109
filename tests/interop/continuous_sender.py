"""Sends numbered, durable messages with Proton, several at a time, and has no recovery code. sender_test.go describes the commands."""

from proton import Delivery, Message
from reactor_thread import reactor
from watched_client import WatchedClient

WINDOW = 8  # messages in flight


class ContinuousSender(WatchedClient):
    def __init__(self, queue, anonymous):
        super().__init__()
        self.queue, self.anonymous = queue, anonymous
        self.sent = self.completed = 0  # guarded by lock
        self.stopped = False  # guarded by lock

    def open_link(self, connection):
        self.link = reactor().container.create_sender(connection, None if self.anonymous else self.queue)

    def on_sendable(self, event):
        self.fill_window()

    def on_settled(self, event):
        state = event.delivery.remote_state
        if state != Delivery.ACCEPTED:
            self.fail(f"the outcome of message {event.delivery.number} is {state}")
            return
        with self.lock:
            self.completed += 1
        self.fill_window()

    def fill_window(self):
        with self.lock:
            while not self.stopped and self.link.credit > 0 and self.sent - self.completed < WINDOW:
                self.sent += 1
                message = Message(address=self.queue if self.anonymous else None, body=str(self.sent), durable=True)
                self.link.send(message).number = self.sent

    def fail(self, reason):
        super().fail(reason)
        with self.lock:
            self.stopped = True


by_queue = {}


def start(url, queue, kind):
    by_queue[queue] = ContinuousSender(queue, kind == "anonymous")
    by_queue[queue].start(url)
    return "started"


def status(queue):
    sender = by_queue[queue]
    sender.raise_failure()
    with sender.lock:
        return f"{sender.sent} {sender.completed}"


def stop(queue):
    sender = by_queue[queue]
    with sender.lock:
        sender.stopped = True
    return "stopped"


commands = {"sender-start": start, "sender-status": status, "sender-stop": stop}
