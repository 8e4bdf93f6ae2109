"""Commit a transaction whose messages lack credit, because its sender is new. Usage: buffered_commit.py URL QUEUE COUNT"""

import json
import sys

from proton import Message
from proton.handlers import MessagingHandler, TransactionHandler
from proton.reactor import Container


class Batch(MessagingHandler, TransactionHandler):
    def on_start(self, event):
        self.container = event.container
        self.connection = self.container.connect(sys.argv[1], reconnect=False)
        self.container.declare_transaction(self.connection, handler=self)

    def on_transaction_declared(self, event):
        sender = self.container.create_sender(self.connection, sys.argv[2])
        for number in range(int(sys.argv[3])):
            event.transaction.send(sender, Message(number))
        event.transaction.commit()

    def report(self, result):
        print(json.dumps({"result": result}))
        self.connection.close()

    def on_transaction_committed(self, event):
        self.report("committed")

    def on_transaction_commit_failed(self, event):
        self.report("failed")


Container(Batch()).run()
