"""One Proton container on a background thread. Clients share it, because creating a container takes much CPU time."""

import functools
import threading

from proton.reactor import ApplicationEvent, Container, EventInjector


class ReactorThread:
    def __init__(self):
        self.injector = EventInjector()
        self.container = Container(self)
        self.container.selectable(self.injector)
        threading.Thread(target=self.container.run, daemon=True).start()

    def call(self, function):
        """Calls function on the reactor's thread. It does not wait for the result."""
        self.injector.trigger(ApplicationEvent("call", subject=function))

    def on_call(self, event):
        event.subject()


@functools.cache
def reactor():
    return ReactorThread()
