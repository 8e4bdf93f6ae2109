package router

import (
	"testing"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// RT L40.
func TestNamePartsReachNoOtherClientsSubscription(t *testing.T) {
	restricted := &Rights{ClientIDs: address.NewList([]string{"app"})}
	for _, tt := range []struct {
		link, client string
		rights       *Rights
		want         bool
	}{{"sub", "app", restricted, true}, {"sub@other", "app", nil, true}, {"sub@other", "app", restricted, false}, {"sub", "other", restricted, false}} {
		var c Conn
		c.remote.Store(&remotePeer{rights: tt.rights})
		name := tt.link + "@" + tt.client
		if got := c.ownsNames(queuelink.NameParts{Link: len(tt.link), Client: len(name)}, name); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
