package problem

import "strings"

// Parts of the errors about a roster, by which a router chooses the remedy of a problem.
const (
	UnlistedSite    = "the roster has no site with the " // at a hub, followed by the key or the user
	WrongHubKey     = " is not a key of the hubs"
	MissingSiteLine = "the hub's shared file lacks the line: "
	SiteNameRule    = "the names of a site's queues, topics and templates must start with its id and a dot"
)

// UplinkRemedy returns the remedy for a site whose uplink has failed for a reason. A site has no connector section to correct.
func UplinkRemedy(reason string) string {
	switch {
	case strings.Contains(reason, WrongHubKey):
		return "if that key is in the hubs section of the shared file, repeat qdrouterd --join with it as --hub-key, and restart the site"
	case strings.Contains(reason, MissingSiteLine):
		return "unless the site is retired, add its line to the shared file, and run qdmanage apply at a hub"
	}
	return "start the hub, or repair the network to it; if the hubs have other addresses, repeat qdrouterd --join with those"
}
