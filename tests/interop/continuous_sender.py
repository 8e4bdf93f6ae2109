"""Sends numbered, durable messages with Proton, several at a time, and has no recovery code. sender_test.go describes the commands."""

import threading

from proton import Delivery, Message
from proton.handlers import MessagingHandler
from proton.reactor import Container

WINDOW = 8  # messages in flight


class ContinuousSender(MessagingHandler):
    def __init__(self, url, queue, anonymous):
        super().__init__()
        self.url, self.queue, self.anonymous = url, queue, anonymous
        self.lock = threading.Lock()  # guards the remaining fields
        self.sent = self.completed = 0
        self.stopped = False
        self.failure = None

    def on_start(self, event):
        connection = event.container.connect(self.url, reconnect=False)
        self.link = event.container.create_sender(connection, None if self.anonymous else self.queue)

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

    def on_link_remote_detach(self, event):
        self.fail(f"link detached: {event.link.remote_condition}")

    on_link_remote_close = on_link_remote_detach

    def on_session_remote_close(self, event):
        self.fail(f"session ended: {event.session.remote_condition}")

    def on_connection_remote_close(self, event):
        self.fail(f"connection closed: {event.connection.remote_condition}")

    def on_disconnected(self, event):
        self.fail(f"disconnected: {event.transport.condition}")

    def fill_window(self):
        with self.lock:
            while not self.stopped and self.link.credit > 0 and self.sent - self.completed < WINDOW:
                self.sent += 1
                message = Message(address=self.queue if self.anonymous else None, body=str(self.sent), durable=True)
                self.link.send(message).number = self.sent

    def fail(self, reason):
        with self.lock:
            self.failure = self.failure or reason
            self.stopped = True


by_queue = {}


def start(url, queue, kind):
    by_queue[queue] = ContinuousSender(url, queue, kind == "anonymous")
    threading.Thread(target=Container(by_queue[queue]).run, daemon=True).start()
    return "started"


def status(queue):
    sender = by_queue[queue]
    with sender.lock:
        if sender.failure:
            raise Exception(sender.failure)
        return f"{sender.sent} {sender.completed}"


def stop(queue):
    sender = by_queue[queue]
    with sender.lock:
        sender.stopped = True
    return "stopped"


commands = {"sender-start": start, "sender-status": status, "sender-stop": stop}
