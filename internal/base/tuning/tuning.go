// Package tuning holds parameters that only tests change, to make rare interleavings common or to save time.
package tuning

// WorkQuantum is roughly how many messages a broker processes before it yields its lock. The default takes a fraction of a
// millisecond. A broker reads the value when it is opened. It must be at least 2.
var WorkQuantum = 500

// ForceCollections lets an idle router force a garbage collection to return memory. A process with many routers, such as a
// simulation or a benchmark, turns it off, because each collection covers all of them.
var ForceCollections = true

// Preallocate lets stores reserve disk space. Simulations turn it off: their files are in memory, where reserving and freeing the
// pages would take more than a third of their time.
var Preallocate = true
