package access

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// CFG U2a: a site at a tenant's listener uses that tenant's space, and neither reaches nor learns any other name.
func TestSiteOfATenant(t *testing.T) {
	t.Parallel()
	under := func(rights string) []string {
		return []string{Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", AnyAddress+`, "managementScope": "network"`), RouterVhost("acme", rights)}
	}
	for name, policy := range map[string][]string{
		"without a policy":      nil,
		"with all addresses":    under(`"sources": "*", "targets": "*"`),
		"with tenant's changes": under(`"sources": "*", "targets": "*", "allowManagementChanges": true`),
		"with all patterns":     under(`"sourcePattern": "#", "targetPattern": "#"`),
		"with longer patterns":  under(`"sourcePattern": "*.#", "targetPattern": "*, *.*.#"`),
		"with full addresses":   under(`"sources": "acme/*", "targets": "acme/*, _topo/*", "managementScope": "none"`),
	} {
		Simulated(t, name, func(t *Simulation) {
			hasReceived := overhear(t, "E")
			hub := Interior(t, "H", append(policy, StoreSection(t), QueueSection("acme/sales"), QueueSection("payroll"), QueueSection("acme.eu/secret"), QueueSection("secret"))...)
			site := Edge(t, "E", StoreSection(t), QueueSection("acme/in"), Forwarding("queue", "acme/out", "acme/sales"))
			site.ConnectTo(hub.Listen(Attributes{"role": "edge", "multiTenant": "yes", "policyVhost": "acme"}))
			Start(hub, site)
			site.Publish("acme/out", "sale")
			hub.ExpectQueued("acme/sales", "sale")
			hub.Publish("acme/in", "order")
			site.ExpectQueued("acme/in", "order")

			s, replies := site.Connect(t), hub.Connect(t).DynamicReceiver()
			replies.AcceptAll()
			s.Sender(Anonymous, replies.Address).Put(Text("reply"))
			replies.Expect("reply")

			hub.Publish("payroll", "salary")
			s.Sender(Named, "payroll").ExpectNoCredit()
			s.RequestReceiver("payroll").AcceptAll()
			time.Sleep(time.Minute)
			hub.ExpectQueued("payroll", "salary")
			if hasReceived("secret") {
				t.Error("the site has received a name outside its space")
			}
		})
	}
}
