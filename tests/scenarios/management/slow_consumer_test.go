package management

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// MG 18.4: --doctor fails only once the consumer has stopped. The last sender's messages do not move at all while it works.
func TestSlowConsumerIsNotBlocked(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"same router", "interior router", "edge router"} {
		Simulated(t, at, func(t *Simulation) {
			hub := Interior(t, "H")
			far, site := Interior(t, "F").Join(hub), Edge(t, "E").Join(hub)
			Start(hub, far, site)
			from := map[string]*Router{"same router": hub, "interior router": far, "edge router": site}[at]
			consumer := hub.Connect(t).Receiver("jobs")
			for range 3 {
				sender := from.Connect(t).Sender(Named, "jobs")
				for range 50 {
					sender.Send(Text("job"))
				}
			}
			for range 8 {
				time.Sleep(5 * time.Second)
				Accept(consumer.Fetch("job"))
			}
			t.ExpectReport(from, "doctor", "warn +Address jobs: Consumer .* may only be slow", "FAIL|adminStatus")
			time.Sleep(31 * time.Second)
			t.ExpectReport(from, "doctor", "FAIL +Address jobs is blocked: Consumer", "may only be slow")
		})
	}
}

func TestTenantIsNotToldWhichSiteHoldsItsMessages(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 500_000} {
		Simulated(t, fmt.Sprint(size), func(t *Simulation) {
			hub := Interior(t, "H")
			site, port := Edge(t, "secret-site").Join(hub), hub.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
			Start(hub, site)
			site.Connect(t).Receiver("acme/x")
			session := Dial(t, port).Session()
			session.Sender(Named, "x").Send(Text(LargeBody(size)))
			time.Sleep(time.Minute)
			agent := TenantsAgent(t, session)
			got := fmt.Sprint(agent.Rows("router.address", "name", "blockedReason"), agent.Rows("router.link", "blockedReason"))
			if !strings.Contains(got, "acme/x") || strings.Contains(got, "secret-site") {
				t.Errorf("the tenant reads %s", got)
			}
		})
	}
}
