package sections

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"qdrouter/config"
)

// QueuesOfOwner returns the sorted names of the stored queues, topics and subscriptions that belong to
// owner, the router that had the store before. file has the sections of the router that has it now,
// and what they define is that router's own. Of the rest, the owner's are those that its latest file has
// defined, and the durable queues and topics with its id as a word of their names.
func (p *Plan) QueuesOfOwner(owner string, file []*config.Entity) (names []string) {
	id := regexp.MustCompile(`(^|[^\pL\pN])` + regexp.QuoteMeta(strings.ToValidUTF8(owner, "")) + `($|[^\pL\pN])`)
	others := maps.Clone(p.stored())
	for _, e := range file {
		delete(others, e.Str("name"))
	}
	for name, q := range others {
		digest, wasInFile := p.record.Digests[name]
		wasInFile = wasInFile && digest != outOfStep
		d := q.Definition
		isNamedAfter := d.Durable && d.Subscription.Topic == "" && id.MatchString(name)
		if IsListed(TypeOf(d)) && (wasInFile || isNamedAfter) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
