// Package linkroute connects containers, such as brokers, to a router network. Autolinks carry the
// messages of an address to a container's queue and back (RT section 4). Link routes carry whole
// links to a container (RT section 3).
//
// Decisions are made by state machines that have no clock, goroutine or lock, and are tested alone.
// Thin drivers run in the router's core: they receive connection, link and timer events from
// package router and perform the resulting steps. The core therefore owns all state here. The
// methods of AutoLinks and LinkRoutes enter the core themselves, and must not be called from it.
package linkroute
