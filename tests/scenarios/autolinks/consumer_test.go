package autolinks

import (
	"testing"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
)

// TestWorkersUseNoAttemptsOfOthers lets each worker take one message from a queue with a delivery limit.
func TestWorkersUseNoAttemptsOfOthers(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{DeliveryLimit: 3}, nil)
		n.sender(Named).Put(Numbered(20)...)
		for _, body := range Numbers(0, 6) {
			worker := n.receiver()
			Accept(worker.Fetch(body))
			worker.Conn.Close()
			rest()
		}
		n.expect("left", b.Stats(jobs).Ready, Numbers(6, 20))
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}
