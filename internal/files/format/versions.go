package format

// Queues is the highest version of definitions, operations, the store's file and its journals that this release reads and writes.
// CONTRIBUTING.md describes how to add one.
const Queues = 6

// Records is the highest version of the contents of a broker's "$qd." records that this release reads and writes. Raise it when a
// record gets content that this release would misread, and give only such a record the new number.
const Records = 1

// Changes is the highest version of the files with the changes of management requests that this release reads and writes.
const Changes = 1

// Cluster is the newest version of the cluster protocol that this program speaks. It covers everything that members exchange:
// the handshake, log entries and snapshots. Raise it when older members could not read something new, and guard the new thing with
// cluster.Member.RequireVersion. Protocol version N carries the queue formats up to version N.
//
//	1  the handshake has no version
//	2  the handshake has a version and names the user who made a request
//	3  entries and snapshots may have shared payloads, topics and the queue settings of format 3
//	4  definitions may have the settings of format 4
//	5  definitions may have the settings of format 5
//	6  definitions may have the settings of format 6
const Cluster = 6
