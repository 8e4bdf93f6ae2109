package gate

import (
	"strings"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// MayWatch reports whether the peer may see, in a tap, the messages of a network-wide name
// (MG 4.15). That needs the right to receive all of them. Temporary and dynamic addresses are
// excluded, because they belong to other connections. So are wildcards, whose other subscribers may
// get more topics than the peer would.
func (who Principal) MayWatch(full string) bool {
	written := strings.TrimPrefix(full, string(who.Tenant))
	name, qualified, err := who.Tenant.Parse(written)
	isShared := !address.IsGlobal(full) && !strings.Contains(full, address.Temporary) && !strings.Contains(full, queuelink.SubscriptionMark)
	if err != nil || qualified.String() != full || !isShared || queuelink.IsWildcard(full) {
		return false
	}
	if who.Rights == nil {
		return true
	}
	return who.mayUse(who.Rights.Sources, written, name) && !who.lacksGuarded(name.String())
}

// MayWatchDetours reports whether the peer may also see an address's messages on their way into a
// waypoint, and those that go to a fallback destination.
func (who Principal) MayWatchDetours() (waypoint, fallback bool) {
	return who.Rights == nil || who.Rights.WaypointLinks, who.Rights == nil || who.Rights.FallbackLinks
}
