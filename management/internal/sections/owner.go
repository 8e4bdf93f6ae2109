package sections

import (
	"maps"
	"slices"
	"strings"

	"qdrouter/config"
)

// QueuesOfOwner returns the sorted names of the stored queues, topics and subscriptions that belong to
// owner, the router that had the store before. file has the sections of the router that has it now,
// and what they define is that router's own. Of the rest, the owner's are those that its file has
// defined, and the durable queues and topics with its id in their names.
func (p *Plan) QueuesOfOwner(owner string, file []*config.Entity) (names []string) {
	others := maps.Clone(p.stored())
	for _, e := range file {
		delete(others, e.Str("name"))
	}
	for name, q := range others {
		_, wasInFile := p.record.Digests[name]
		d := q.Definition
		isNamedAfter := d.Durable && d.Subscription.Topic == "" && strings.Contains(name, owner)
		if IsListed(TypeOf(d)) && (wasInFile || isNamedAfter) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
