#!/usr/bin/python3
"""Sends an order for each of 30 customers, with the customer as its group: orders.py URL NUMBER"""

import sys

from proton import Delivery, Message, Url
from proton.utils import BlockingConnection

url, number = Url(sys.argv[1]), sys.argv[2]
connection = BlockingConnection(url)
sender = connection.create_sender(url.path)
for i in range(30):
    customer = f"customer-{i + 1}"
    order = Message(body=f"{customer} order {number}", group_id=customer, durable=True)
    sender.send(order, error_states=[Delivery.REJECTED, Delivery.RELEASED, Delivery.MODIFIED])
connection.close()
print(f"order {number} of 30 customers confirmed")
