package router

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/base/release"
)

// A neighbour is either a qdrouter with all of routerCapabilities, or Qpid Dispatch with none of
// them. A qdrouter before release.OldestPeer would be a third kind, and is refused (QUEUE 2.4).

// predatesOldestPeer reports whether the open o of a peer router is that of an unsupported release.
// Only the version tells 0.1.0 and 0.2.0, which offer no lists, from Qpid Dispatch.
func (p *remotePeer) predatesOldestPeer(o *amqp.Open) bool {
	if o.OfferedCapabilities.HasSymbol(capSites) {
		return false
	}
	return o.OfferedCapabilities.HasSymbol(capLists) || (p.text("product") == productName && release.IsEarlierVersion(p.text("version")))
}

// text returns a string property of the peer's open, or "".
func (p *remotePeer) text(key amqp.Symbol) string {
	v, _ := p.properties.Get(key)
	text, _ := v.(string)
	return text
}

// refuseUnsupportedRelease closes a connection between routers if the peer's release is too old, and
// reports whether it has.
func (fh frameHandler) refuseUnsupportedRelease(o *amqp.Open, peer *remotePeer) bool {
	if !fh.opts.Role.OfRouters() || !peer.predatesOldestPeer(o) {
		return false
	}
	told := &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
		"router %.200s runs a release before %s, and cannot be a neighbour of router %s: %s",
		peer.container, release.OldestPeer, fh.r.opts.ID, release.UpgradeStep)}
	fh.refuseOpen(&Disallowed{told, fmt.Sprintf("its version is %.64q", peer.text("version")), peer.container})
	return true
}
