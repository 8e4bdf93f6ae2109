package report

import (
	"strings"
	"testing"

	"qdrouter/management/client"
)

// --clients shows each link and its client on one line of at most 80 columns, the most congested first. Inter-router links and the
// tool's own links are omitted.
func TestClients(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id"], "results": [["A"]]},
		"connection": {"attributeNames": ["identity", "host", "container"], "results": [
			["1", "192.168.100.101:51234", "billing"],
			["2", "192.168.100.102:51235", "7f4e3c1a-02d6-4b0f-9d0e-3c5a1b2c3d4e"],
			["3", "[2001:db8::1]:5672", "B"],
			["4", "127.0.0.1:9", "me"]
		]},
		"router.link": {"attributeNames": ["linkType", "linkDir", "connectionId", "owningAddr", "undeliveredCount",
				"unsettledCount", "deliveriesStuck", "creditAvailable", "zeroCreditSeconds"], "results": [
			["endpoint", "in", "2", "M0idle", 0, 0, 0, 250, 0],
			["endpoint", "in", "2", "M0helo", 0, 0, 0, 0, 7300],
			["endpoint", "in", "2", "M0orders", 0, 60, 30, 190, 0],
			["router-control", "in", "3", null, 0, 0, 0, 100, 0],
			["inter-router", "out", "3", null, 5, 5, 5, 100, 0],
			["endpoint", "out", "1", "M0orders", 0, 60, 30, 40, 0],
			["endpoint", "out", "1", "M0slow", 1200, 10, 0, 0, 90],
			["endpoint", "in", "4", "M0$management", 0, 0, 0, 250, 0]
		]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	_, got, _ := strings.Cut(run(t, f, "clients", Options{Self: "me"}), "\n")
	const want = `A

Links of Clients
  id  dir  addr    undel  unsett  stuck  blkd  host             container
  =========================================================================
  1   out  orders  0      60      30     -     192.168.100.101  billing
  2   in   orders  0      60      30     -     192.168.100.102  7f4e3c1a…
  1   out  slow    1200   10      0      90s   192.168.100.101  billing
  2   in   helo    0      0       0      2h    192.168.100.102  7f4e3c1a…
  2   in   idle    0      0       0      -     192.168.100.102  7f4e3c1a…
`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	out := run(t, f, "clients", Options{Verbose: true})
	for _, text := range []string{"192.168.100.102:51235", "7f4e3c1a-02d6-4b0f-9d0e-3c5a1b2c3d4e", " me\n"} {
		if !strings.Contains(out, text) {
			t.Errorf("no %q with -v:\n%s", text, out)
		}
	}
}
