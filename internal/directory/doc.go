// Package directory decides what a router believes about the embedded queues and topics of its network (QUEUE 2).
//
// Each broker has one versioned list of names. A [Directory] keeps the highest version of every list that it has seen, whether or not
// the broker is online, exchanges lists with the neighbouring routers ([Peer]), and resolves a name to the brokers that serve it
// ([Name]). Records, which the routing protocol floods, tell it which brokers are online. They are also all that it learns of a broker
// whose list cannot reach it.
//
// The two possible errors are not alike. If an ordinary address is taken for a queue, clients wait, which is visible and loses nothing.
// If a queue is taken for an ordinary address, messages are lost silently. So when in doubt, the directory remembers.
//
// The package has no clock, goroutine, lock or connection. After any call that changes a directory, call [Directory.Update].
package directory
