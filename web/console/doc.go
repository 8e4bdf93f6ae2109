// Package console serves the web console: a single-page application and its JSON API.
//
// The page talks only to the router that serves it. While any viewer is active, an observer polls the routers of the network, as
// often as once a second and less often in large networks. Viewers with the same management scope share one observer. Changes, taps and
// published messages use the user's own AMQP connections, opened at login as if the browser spoke AMQP over a websocket: the listener's
// SASL mechanisms authenticate the user, and the vhost policy authorizes each operation.
//
//	browser ── api/network ──▶ observer ── queries ──▶ $management of every router
//	        ── api/manage, send, receive, tap ──▶ session ── the user's connection ──▶ router
//
// npm builds the page from the directory ui. It is embedded in programs built with the tag console.
package console
