// Package linkstate holds one interior router's view of its network: its neighbours, the links
// between all routers and their costs, the path to every other router, and the routers that have
// consumers of each address. It speaks the router control protocol of Qpid Dispatch 1.19, protocol
// version 1 (inter-router.md sections 2 and 3, cited as IR 2.7 and so on).
//
// An [Engine] has no clock, socket, goroutine or lock. Its owner, the router's core, passes events
// to [Engine.Step] and performs the returned actions in order: an address must be mapped and a
// route in place before a message that relies on them is sent. The same events at the same times
// always produce the same actions. Data that a message or an action refers to is shared and must
// not be modified.
//
// A tick is due every second (IR 2.6), and sometimes in between; [Engine.Due] says when. A late
// tick counts as one tick, and ages are measured from the time that is passed with it.
//
// Costs are integers from 1. Sequence numbers start at 0, which means "nothing yet". An instance
// number differs between the starts of a router. 1.19 uses the Unix time in seconds, so two starts
// within one second get the same number.
//
// # Differences from 1.19
//
// The wire protocol is that of 1.19, but the engine converges faster and is more stable. Each point
// is explained where it is implemented:
//
//   - a neighbour whose link drops is removed at once, including the path computation and the
//     advertisement, not at the next tick;
//   - a HELLO is sent at once on a new link and to a router that is heard for the first time, and a
//     new neighbour is advertised before the next tick, at most once between two ticks;
//   - of several links to one neighbour, the cheapest and then the oldest is used (IR 1.11);
//   - an unanswered request is repeated without waiting for the next advertisement;
//   - a differential MAU that is out of sequence is always dropped (IR 9.2), and so is an outdated
//     absolute one;
//   - paths are recomputed soon after another router's link state changes, not at the next tick;
//   - an unreachable router is withdrawn, and its addresses are kept in case it returns (IR 9.3);
//   - an advertisement is relayed once, whatever its trace, not over every simple path, and a late
//     copy of it replaces no state;
//   - state from a restarted router's previous instance is discarded;
//   - advertisements that fall due in one tick are sent as one message;
//   - there is no limit of 127 routers, and only the paths that a change affects are recomputed.
package linkstate
