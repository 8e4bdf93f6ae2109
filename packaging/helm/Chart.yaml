apiVersion: v2
name: qdrouter
description: A network of AMQP 1.0 routers, optionally with replicated durable queues
type: application
version: 0.6.0
appVersion: 0.6.0
