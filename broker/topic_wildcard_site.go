package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// A wildcard must move between sites with its template, or it misses the publishes at the other site (QUEUE 7.11).

// checkWildcardUpdate returns an error if the definition d would separate the wildcard n from its template. It returns nil for any other node.
func (n *node) checkWildcardUpdate(k *core, d *queue.Definition) error {
	if n.topic == nil || d.Events == n.q.Definition.Events || d.Events == queue.AllEvents || !n.isWildcard(k, "") {
		return nil
	}
	if t := n.coveringTemplate(k); t != nil && t.Definition.Events == queue.AllEvents {
		return fmt.Errorf("cannot update %q: a wildcard moves between sites with its template, so it must have the template's generateQueueEvents", d.Name)
	}
	return nil
}

// warnIfLeftBehind logs once that n is a subscribed wildcard whose template has become replicated without it. The broker cannot change that by
// itself: both sites may have the wildcard, and their bridges would stop.
func (n *node) warnIfLeftBehind(k *core) {
	if n.topic == nil || len(n.topic.wildcards) == 0 || n.topic.leftBehind || n.q.Definition.Events == queue.AllEvents {
		return
	}
	if t := n.coveringTemplate(k); t != nil && k.anchorOf(t) != nil {
		n.topic.leftBehind = true
		k.opts.Logf("the wildcard %q is not replicated with its template, so it would miss publishes after a promotion: "+
			"set its generateQueueEvents to 2 at the site where the template is live", n.q.Definition.Name)
	}
}
