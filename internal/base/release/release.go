// Package release holds the version of this source.
package release

// Version is the semantic version of the programs, the packages and the image. The Makefile reads it from this line. Chart.yaml and
// CHANGELOG.md cannot, so a test compares them with it.
const Version = "0.6.0"

// OldestPeer is the oldest release that can be a neighbour of this one, or a member of its cluster.
const OldestPeer = "0.5.0"

// UpgradeStep tells the operator what to do about a peer before [OldestPeer].
const UpgradeStep = "upgrade all routers, cluster members and replicated sites to " + OldestPeer + " first, or stop them all and upgrade them together"
