// Package directory decides what a router believes about the embedded queues and topics of its
// network (QUEUE 2).
//
// Each broker has one versioned list of names. A [Directory] keeps the highest version of every
// list that it has seen, whether or not the broker is online, exchanges lists with the neighbouring
// routers ([Peer]), and resolves a name to the brokers that serve it ([Name]). Records, which the
// routing protocol floods, tell the directory which brokers are online. They are also its only
// information about a broker whose list cannot reach this router.
//
// A host ([queuelink.Host]) is not a machine: it names one broker at one router. A host announces,
// in a record, the ID and version of the list that it belongs to.
//
// A list has one of three authors. A broker states (publishes) its own list, which is an owned list
// at the broker's router. A router that receives only a broker's records derives an observed list
// from them. An interior router derives a sponsored list from the records of an edge router that
// its policy restricts; the sponsor is the user and group of that edge router's connection.
//
// A queue is fenced if its broker still lists it as live although a replica at another site was
// promoted in its place. Routers treat a fenced queue as a standby. The successor's entry, whose
// higher epoch proves the promotion, is the fence.
//
// A site is an edge router. It has the names of all other sites, but is told whether their brokers
// are online only while it uses them (peer_sites.go, watch.go). A site that policy restricts has
// a view, and gets only the names that it may use (view.go, excerpt.go).
//
// The two possible errors are not alike. If an ordinary address is mistaken for a queue, clients
// wait, which is visible and loses nothing. If a queue is mistaken for an ordinary address,
// messages are lost silently. So when in doubt, the directory keeps a name.
//
// The package has no clock, goroutine, lock or connection. After any call that changes a directory,
// call [Directory.Update].
package directory
