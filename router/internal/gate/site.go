package gate

import (
	"strings"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
)

// This file has the rights that a site of a roster has beside those of any edge router (SEC 13.3).

// SiteSponsor returns the sponsor of a site's brokers. It omits the group, so that a site keeps its brokers
// when it changes groups.
func SiteSponsor(site string) string { return site + " in the roster" }

func (r *Rights) isOfSite() bool { return r.IsHub != nil }

// mayAnswer reports whether a site may send to a name because it is a generated reply address. A site learns
// such a name only from a request, because it is random.
func (r *Rights) mayAnswer(name address.Name) bool {
	return r.isOfSite() && (isDynamicSource(name) || queuelink.IsTemporary(name.String()))
}

// mayAskForSharedFile reports whether a name is the address at which one of a site's hubs serves the shared file.
func (r *Rights) mayAskForSharedFile(name address.Name) bool {
	id := strings.TrimSuffix(strings.TrimPrefix(name.String(), "_topo/0/"), "/"+access.Configuration)
	return r.isOfSite() && name.String() == access.InteriorConfiguration(id) && r.IsHub(id)
}
