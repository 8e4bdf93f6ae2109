"""Proton commands for logins with tokens, as in TokenCases.java. The first argument names a connection."""

from proton import Message
from proton.utils import BlockingConnection, ConnectionClosed

LIMIT = 60  # seconds

connections = {}


def connect(name, url, mechanism, user, password):
    connections[name] = BlockingConnection(url, timeout=LIMIT, user=user, password=password,
                                           allowed_mechs=None if mechanism == "default" else mechanism)
    return "connected"


def exchange(name, queue, count):
    """Sends numbered messages as fast as credit allows, receives as many, and returns their bodies."""
    connection = connections[name]
    sender = connection.create_sender(queue)
    deliveries = [sender.link.send(Message(body=str(i))) for i in range(int(count))]
    connection.wait(lambda: all(d.remote_state == d.ACCEPTED for d in deliveries))
    sender.close()
    receiver = connection.create_receiver(queue, credit=10)
    bodies = []
    for _ in deliveries:
        bodies.append(receiver.receive().body)
        receiver.accept()
    receiver.close()
    return " ".join(bodies)


def renew(name, token):
    sender = connections[name].create_sender("$cbs")
    try:
        sender.send(Message(body=token))
    finally:
        sender.close()
    return "renewed"


def await_close(name):
    """Returns the error with which the router closes the connection."""
    try:
        connections[name].wait(lambda: False)
    except ConnectionClosed as e:
        return e


commands = {"token-connect": connect, "token-exchange": exchange, "token-renew": renew, "token-await-close": await_close}
