package gate

import (
	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// View returns the names that an edge router may learn: those that it may send to, receive from or
// host (QUEUE 2.16). isLimited is false if nothing is hidden from it, because it may send to or receive
// from every address, or may ask all routers for their names through management. So an edge router
// with a view always has a sponsor.
func (who Principal) View() (v directory.View, isLimited bool) {
	r := who.Rights
	if r == nil || r.Sources.HasAll() || !who.HasLimitedTargets() || who.Permissions().Scope == access.Network {
		return v, false
	}
	topics := r.Sources.Topics() // a site recognizes a declared subscription by its topic
	for _, list := range []*address.List{r.Sources, r.Targets, r.Hosted, topics} {
		v.Shapes = append(v.Shapes, list.Shapes(who.User)...)
	}
	v.Allows = func(name string) bool {
		receives := r.Sources.Has(name, who.User) && !who.lacksGuarded(name)
		return receives || who.MaySendTo(name) || topics.Has(name, who.User) || who.MayHost(queuelink.Record{Kind: queuelink.Live, Name: name})
	}
	return v, true
}
