#!/usr/bin/python3
"""What the interop tests have Proton do: the commands of Client.java.

It obeys one command a line and answers with a line. Each connects to a URL, its
first argument, and fails when something does not come that should. The body of
a message is its number, from 0 on.
"""

import concurrent.futures
import random
import sys
import traceback

from proton import Message
from proton.handlers import MessagingHandler, TransactionHandler
from proton.reactor import Container, Copy, DurableSubscription, Selector
from proton.utils import BlockingConnection, SyncRequestResponse

import continuous_sender
import gated_consumer
import roaming
import token_client

LIMIT = 60  # seconds for whatever must come


def connect(url, container_id=None):
    container = Container()
    if container_id:
        container.container_id = container_id
    return BlockingConnection(url, timeout=LIMIT, container=container)


def expect(receiver, count):
    """Receives the messages 0 to count-1, in order."""
    for want in range(count):
        got = receiver.receive().body
        receiver.accept()
        if got != str(want):
            raise Exception("received %s, want %d" % (got, want))


class Mover(MessagingHandler, TransactionHandler):
    """Takes messages from one address, puts as many into another, or only one of
    both, and ends the transaction they are in."""

    def __init__(self, url, source, target, count, how):
        super().__init__(prefetch=0, auto_accept=False, auto_settle=False)
        self.url, self.source, self.target, self.count, self.how = url, source, target, count, how
        self.received = self.sent = 0
        self.transaction = None

    def run(self):
        Container(self).run()
        return self.count

    def on_start(self, event):
        self.container = event.container
        self.limit = event.container.schedule(LIMIT, self)
        self.connection = event.container.connect(self.url, reconnect=False)
        event.container.declare_transaction(self.connection, handler=self)

    def on_transaction_declared(self, event):
        self.transaction = event.transaction
        self.sender = self.target and self.container.create_sender(self.connection, self.target)
        if self.source:
            self.container.create_receiver(self.connection, self.source).flow(self.count)

    def on_message(self, event):
        if event.message.body != str(self.received):
            raise Exception("received %s, want %d" % (event.message.body, self.received))
        self.received += 1
        self.transaction.accept(event.delivery)
        self.pass_on()

    def on_sendable(self, event):
        self.pass_on()

    def pass_on(self):
        available = self.received if self.source else self.count
        while self.target and self.sender.credit and self.sent < available:
            self.transaction.send(self.sender, Message(body=str(self.sent), durable=True))
            self.sent += 1
        if self.transaction and (not self.source or self.received == self.count) and (not self.target or self.sent == self.count):
            self.transaction, transaction = None, self.transaction
            transaction.commit() if self.how == "commit" else transaction.abort()

    def on_transaction_committed(self, event):
        self.done("commit")

    def on_transaction_aborted(self, event):
        self.done("rollback")

    def done(self, how):
        if how != self.how:
            raise Exception("the end of the transaction is %s, want %s" % (how, self.how))
        self.limit.cancel()
        self.connection.close()

    def on_timer_task(self, event):
        raise Exception("not done within a minute: %d received, %d sent" % (self.received, self.sent))

    def on_transport_error(self, event):
        raise Exception("transport: %s" % event.transport.condition)

    def on_link_error(self, event):
        raise Exception("link: %s" % event.link.remote_condition)


def send(url, queue, count, how):
    if how != "auto":
        return Mover(url, None, queue, int(count), how).run()
    connection = connect(url)
    put(connection, queue, int(count))
    connection.close()
    return count


def put(connection, address, count):
    sender = connection.create_sender(address)
    for n in range(count):
        sender.send(Message(body=str(n), durable=True))


def receive(url, queue, count, how):
    if how != "auto":
        return Mover(url, queue, None, int(count), how).run()
    connection = connect(url)
    expect(connection.create_receiver(queue, credit=int(count)), int(count))
    connection.close()
    return count


def move(url, source, target, count, how):
    return Mover(url, source, target, int(count), how).run()


def select(url, queue):
    """Sends ten messages, every second one red, and receives the red ones."""
    connection = connect(url)
    sender = connection.create_sender(queue)
    for n in range(10):
        sender.send(Message(body=str(n), properties={"colour": "red" if n % 2 else "blue"}))
    receiver = connection.create_receiver(queue, credit=5, options=Selector("colour = 'red'"))
    red = []
    for _ in range(5):
        red.append(receiver.receive().body)
        receiver.accept()
    connection.close()
    return " ".join(red)


def browse(url, queue):
    """Looks at a queue until a drain says that there is no more."""
    connection = connect(url)
    receiver = connection.create_receiver(queue, credit=0, options=Copy())
    receiver.link.drain(1000)
    connection.wait(lambda: not receiver.link.credit)
    seen = len(receiver.fetcher.incoming)
    connection.close()
    return seen


def request(url, queue):
    """Three requests, answered to the dynamic address of whoever asks."""
    service, client = connect(url), connect(url)
    requests, answers = service.create_receiver(queue, credit=3), service.create_sender(None)

    def serve():
        for _ in range(3):
            request = requests.receive()
            requests.accept()
            answers.send(Message(address=request.reply_to, correlation_id=request.correlation_id, body=request.body.upper()))

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        served = pool.submit(serve)
        caller = SyncRequestResponse(client, queue)
        replies = [caller.call(Message(body=word)).body for word in ("one", "two", "three")]
        client.close()  # which accepts the last answer
        served.result()
    service.close()
    return " ".join(replies)


def large(url, queue, size):
    sent = random.randbytes(int(size))
    connection = connect(url)
    connection.create_sender(queue).send(Message(body=sent))
    receiver = connection.create_receiver(queue, credit=1)
    if receiver.receive().body != sent:
        raise Exception("the body has changed")
    receiver.accept()
    connection.close()
    return size


def topic(url, name):
    """Three messages to a topic with two subscribers."""
    connection = connect(url)
    subscribers = [connection.create_receiver(name, credit=3, name="subscriber %d" % n) for n in range(2)]
    put(connection, name, 3)
    for subscriber in subscribers:
        expect(subscriber, 3)
    connection.close()
    return "3 3"


def subscribe(connection, name):
    return connection.create_receiver(name, credit=3, name="news", options=DurableSubscription())


def durable(url, name):
    """A subscriber leaves, and comes back to what was sent in between."""
    connection = connect(url, "proton")
    subscribe(connection, name).link.detach()
    connection.close()
    connection = connect(url, "proton")
    put(connection, name, 3)
    receiver = subscribe(connection, name)
    expect(receiver, 3)
    receiver.link.detach()
    connection.close()
    return 3


def unsubscribe(url, name):
    """A subscription ends when its link is closed, not only detached."""
    connection = connect(url, "proton")
    subscribe(connection, name).close()
    connection.close()
    return "unsubscribed"


commands = {f.__name__: f for f in (send, receive, move, select, browse, request, large, topic, durable, unsubscribe)}
commands.update(continuous_sender.commands)
commands.update(gated_consumer.commands)
commands.update(roaming.commands)
commands.update(token_client.commands)

for line in sys.stdin:
    command, *args = line.split()
    try:
        print(commands[command](*args), flush=True)
    except Exception as e:
        traceback.print_exc()
        print("error: %s: %s" % (type(e).__name__, str(e).replace("\n", " ")), flush=True)
