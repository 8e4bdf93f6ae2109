package router

// IsClaimedWithout reports whether a broker other than the given local one claims the publishes of
// a declared subscription's topic, and lacks the subscription.
func (r *Router) IsClaimedWithout(broker, subscription string) (isClaimed bool) {
	r.callCore(func(co *core) { isClaimed = co.catalog.IsClaimedWithout(broker, subscription) })
	return isClaimed
}
