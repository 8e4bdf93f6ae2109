//go:build interop

package interop

import (
	"fmt"
	"testing"

	"qdrouter/tests/internal/rig"
)

// A client sends load messages, and the kill happens when the broker has killAfter of them.
const load, killAfter = 300, 50

// produce makes Qpid JMS send to url while kill runs, and returns the number of producers that it needed. Every message must
// arrive.
func (s *site) produce(t *testing.T, url, queue string, kill func()) string {
	t.Helper()
	jms := rig.StartJMS(t)
	type result struct {
		producers string
		err       error
	}
	done := make(chan result, 1)
	go func() {
		producers, err := jms.Do("produce", url, queue, load)
		done <- result{producers, err}
	}()
	s.waitDepth(t, queue, fmt.Sprint("at least ", killAfter), func(got int) bool { return got >= killAfter })
	kill()
	r := <-done
	if r.err != nil {
		t.Fatal(r.err)
	}
	jms.Must(t, "collect", s.a.URL(t), queue, load)
	return r.producers
}

// Killing a broker closes the links routed to it (RT L33), and a JMS producer never reattaches. The program creates another
// producer on the same connection, and no accepted message is lost.
func (s *site) brokerKilled(t *testing.T) {
	producers := s.produce(t, s.b.URL(t), "orders.broker", func() {
		s.broker.Kill(t)
		s.broker.Start(t)
	})
	if producers == "1" {
		t.Error("the producer outlived the broker; docs/develop/clients.md says that it does not")
	}
	s.waitRoutes(t)
}

// A client whose router is killed fails over to the other router, with the same producer.
func (s *site) routerKilled(t *testing.T) {
	url := fmt.Sprintf("failover:(%s,%s)", s.b.URL(t), s.a.URL(t))
	if producers := s.produce(t, url, "orders.router", s.b.Kill); producers != "1" {
		t.Errorf("%s producers, want one", producers)
	}
}
