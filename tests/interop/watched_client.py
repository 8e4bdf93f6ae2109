"""The base of the Proton clients that have no recovery code."""

import threading

from proton.handlers import MessagingHandler
from reactor_thread import reactor


class WatchedClient(MessagingHandler):
    """A client with its own connection. The end of its link, session or connection is a failure."""

    def __init__(self, **options):
        super().__init__(**options)
        self.lock = threading.Lock()  # guards failure, and the fields of a subclass that commands use
        self.failure = None

    def start(self, url):
        """Connects, and passes the connection to the subclass's open_link."""
        reactor().call(lambda: self.open_link(reactor().container.connect(url, handler=self, reconnect=False)))

    def on_link_remote_detach(self, event):
        self.fail(f"link detached: {event.link.remote_condition}")

    on_link_remote_close = on_link_remote_detach

    def on_session_remote_close(self, event):
        self.fail(f"session ended: {event.session.remote_condition}")

    def on_connection_remote_close(self, event):
        self.fail(f"connection closed: {event.connection.remote_condition}")

    def on_disconnected(self, event):
        self.fail(f"disconnected: {event.transport.condition}")

    def fail(self, reason):
        with self.lock:
            self.failure = self.failure or reason

    def raise_failure(self):
        with self.lock:
            if self.failure:
                raise Exception(self.failure)
