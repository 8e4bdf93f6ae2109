package autolinks

import (
	"testing"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
)

func TestAddressShowsPrivateConsumers(t *testing.T) {
	t.Parallel()
	forWays(t, "", phasedWays, func(n *network) {
		n.startWith(standin.Settings{}, nil)
		l, count := n.receiver(), "remoteCount"
		if n.far == n.near || n.far.Mode == "edge" {
			count = "subscriberCount"
		}
		n.near.Agent(n).Await("router.address", "M1"+jobs, Attributes{"subscriberCount": 1})
		n.far.Agent(n).Await("router.address", "M1"+jobs, Attributes{count: 1})
		l.Detach()
		n.far.Agent(n).Await("router.address", "M1"+jobs, Attributes{count: 0})
	})
}
