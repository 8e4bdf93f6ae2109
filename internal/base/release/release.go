// Package release holds the version of this source, and says which other releases it runs beside.
package release

import "regexp"

// Version is the semantic version of the programs, the packages and the image. The Makefile reads it from this line. Chart.yaml and
// CHANGELOG.md cannot, so a test compares them with it.
const Version = "0.6.0"

// OldestPeer is the oldest release that can be a neighbour of this one. Cluster members compare their protocol versions instead.
const OldestPeer = "0.5.0"

// UpgradeStep tells the operator what to do about a peer before [OldestPeer].
const UpgradeStep = "upgrade all routers, cluster members and replicated sites to " + OldestPeer + " first, or stop them all and upgrade them together"

// earlierVersions matches the versions of 0.3.0 and 0.4.0, and what 0.1.0 and 0.2.0 state instead: a
// commit, Go's pseudo-version of one, or "dev".
var earlierVersions = regexp.MustCompile(`^(0\.[34]\.0|dev|[0-9a-f]{7,40}(-dirty)?|v0\.0\.0-.*)$`)

// IsEarlierVersion reports whether a router states a version like the releases before [OldestPeer]. A
// program that embeds a current router may state any version, so the caller needs further evidence.
func IsEarlierVersion(version string) bool { return earlierVersions.MatchString(version) }
