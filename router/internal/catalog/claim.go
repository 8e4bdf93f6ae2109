package catalog

import (
	"slices"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// IsClaimedWithout reports whether a broker other than the local one called broker claims the
// publishes of a declared subscription's topic, and lacks the subscription. Unlike
// [Catalog.PrimaryWithout], it can be asked before the local broker has the topic.
func (c *Catalog) IsClaimedWithout(broker, subscription string) bool {
	topic, _, _ := queuelink.SplitDeclared(subscription)
	return slices.ContainsFunc(c.LookupTopic(topic).Used(true), func(h *directory.Holder) bool {
		return h.Use == directory.Primary && !h.IsAt(queuelink.NewHost(c.home.ID, broker)) && !c.IsListedAt(subscription, h.Host)
	})
}
