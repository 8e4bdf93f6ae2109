// Package management is the $management agent: it answers the AMQP management
// requests of qdstat, qdmanage, consoles and dashboards about one router, and
// applies the changes that they request.
//
// # Shape
//
// A request is one message with an operation in its application properties and,
// for some operations, a map in its body (MG 2.1). [Agent.Handle] turns a
// [Request] into a [Response]; it touches no socket and sends nothing, so it can
// be tested alone. Around it the Agent takes messages from the router's
// in-process subscriptions, decodes them, calls Handle on its own goroutine and
// sends the encoded reply to the request's reply-to:
//
//	router ──▶ queue ──▶ decode ──▶ Handle ──▶ encode ──▶ router
//	           bounded              one at a time
//
// Requesters are served round-robin (see [requestQueue]). The requests of one
// client are answered in order, except that a page of a large table is encoded on
// another goroutine, throttled to leave CPU for message traffic, and may be
// overtaken. Decoded requests and replies are charged to the requester.
//
// # Entities
//
// The entity types are defined by the schema in package config. For each type,
// an [entityKind] supplies its rows and implements its operations. There are two
// families, because Qpid Dispatch 1.19 served the address with two different
// agents, whose replies differ (MG 3):
//
//   - stored types (listener, connector, log, …) live in the agent's own store;
//     null attributes are left out of their maps, integers are int or long;
//   - core types (connection, router.link, router.address, router.config.*, …)
//     are read from the router on demand; every column is present, in the
//     order and with the AMQP type that the schema gives. Each column has a
//     function that returns its value: see linkColumns.
//
// # Brokers
//
// The agent applies the file's queues to the embedded brokers (broker_sections.go,
// as internal/sections decides), and enters each in the router's queue directory
// (directory.go). A queue gets a waypoint only once Qpid Dispatch, an exchange
// or an autolink needs it (waypoint.go). A request about another router's queue is
// forwarded with the requester's rights (forward*.go), and a tenant is confined by
// an allowlist of types and operations (tenant.go).
//
// # Goroutines
//
// New starts one goroutine and Close waits for it and for the encoders it
// started. Handle may be called from any goroutine: the store has a lock, held
// for one request, never while the data plane waits.
//
// Rule ids refer to the specifications: MG is management, RT is routing, CFG is
// configuration and security, and FC is the field cases.
package management
