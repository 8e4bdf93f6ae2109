// Package web serves HTTP listeners: liveness and readiness checks, Prometheus metrics, static files, and AMQP over websockets.
//
// A Monitor reports on one router, for any number of listeners. Each listener has a Site, which serves the connections that the
// listener accepts. A connection that upgrades to a websocket leaves the site and becomes a net.Conn for package transport, like
// those of AMQP listeners.
//
// Register a new page in New, and a new Prometheus collector in Monitor.newMetrics.
package web
