package report

import (
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

// Each router reports its own view. The reason that names the responsible client comes first.
func TestFirstReasonExplainsTheOthers(t *testing.T) {
	here, passedOn := reason{code: "unsettled", router: "C", connection: "7"}, reason{code: "unsettled", text: "sent to router C", router: "C"}
	tests := []struct {
		name    string
		reasons []reason
		ends    []clientLink
		want    string // code and connection of the first
	}{
		{"the consumer before the router that forwarded", []reason{passedOn, here}, nil, "unsettled 7"},
		{"broker down before no receiver", []reason{{code: "no-consumer"}, {code: "broker-down"}}, nil, "broker-down "},
		{"refused receiver before no receiver", []reason{{code: "no-consumer"}, {code: "refused"}}, nil, "refused "},
		{"receivers only", nil, []clientLink{{dir: "out"}}, "no-sender "},
		{"senders only, to a Dispatch router", nil, []clientLink{{dir: "in"}}, "no-consumer "},
		{"no clients", nil, nil, "no-sender "},
	}
	for _, tt := range tests {
		q := diagnosis{net: &snapshot{}, address: "a", reasons: tt.reasons, addressState: &addressState{links: tt.ends}}
		q.explainMissingEnd()
		q.conclude()
		if got := string(q.reasons[0].code) + " " + q.reasons[0].connection; got != tt.want {
			t.Errorf("%s: first is %q, want %q", tt.name, got, tt.want)
		}
	}
}

// --why and --doctor work with routers that have no blockedReason, and state what is unknown about them.
func TestDispatchRoutersAreFlagged(t *testing.T) {
	opts := Options{Now: func() time.Time { return time.Unix(1.8e9, 0) }}
	var why, doctor strings.Builder
	if err := Why(t.Context(), newFakeRouter(t, "old.json").open, "$management", "elsewhere", opts, &why); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(why.String(), "elsewhere: No sender or receiver is attached to elsewhere.\n") || !strings.Contains(why.String(), "runs Qpid Dispatch") {
		t.Errorf("--why prints\n%s", &why)
	}
	if _, err := Doctor(t.Context(), newFakeRouter(t, "old.json").open, "$management", opts, &doctor); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(doctor.String(), "runs Qpid Dispatch") || strings.Contains(doctor.String(), "no refusals or failed connections") {
		t.Errorf("--doctor prints\n%s", &doctor)
	}
}

// A peer that is refused early has only a partial identity.
func TestPeerIdentityString(t *testing.T) {
	for want, who := range map[string]peerIdentity{
		"shop at h:1":             {"h:1", "shop", "anonymous"},
		"shop (user anna) at h:1": {"h:1", "shop", "anna"},
		"user anna at h:1":        {"h:1", "", "anna"},
		"a client at h:1":         {"h:1", "", ""},
		"shop (user anna)":        {"", "shop", "anna"},
	} {
		if got := who.String(); got != want {
			t.Errorf("%+v is called %q, want %q", who, got, want)
		}
	}
}

// At a Dispatch router, a consumer that has credit but settles nothing is named once the router counts its deliveries as stuck.
func TestStuckConsumerAtADispatchRouter(t *testing.T) {
	for stuck, want := range map[string]string{"0": "yet to settle 30", "30": "Consumer billing at h:1 has not settled 30 messages"} {
		f := fakeOf(t, `{
			"operations": {"GET-MGMT-NODES": []},
			"router": {"attributeNames": ["id", "mode"], "results": [["A", "standalone"]]},
			"connection": {"attributeNames": ["identity", "host", "container"], "results": [["1", "h:1", "billing"]]},
			"router.link": {"attributeNames": ["linkType", "linkDir", "connectionId", "owningAddr", "unsettledCount", "deliveriesStuck"],
				"results": [["endpoint", "in", "1", "M0q", 30, 0], ["endpoint", "out", "1", "M0q", 30, `+stuck+`]]}}`)
		var out strings.Builder
		if err := Why(t.Context(), f.open, "$management", "q", Options{Now: atThree}, &out); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v, want %q in\n%s", err, want, &out)
		}
	}
}

// A leader that cannot store is the reason for its own queues, and for no other address.
func TestLeaderThatCannotStore(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode"], "results": [["A", "interior"]]},
		` + noProblems + `,
		"router.config.autoLink": {"attributeNames": ["address", "containerId"], "results": [["q", "b1"], ["well", "b2"]]},
		"brokerMember": {"attributeNames": ["cluster", "status"], "results": [["c1", "ACTIVE"], ["c2", "ACTIVE"]]},
		"brokerCluster": {"attributeNames": ["name", "broker", "status", "reason"], "results": [["c1", "b1", "ACTIVE", "no majority stores"], ["c2", "b2", "ACTIVE", null]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	for address, want := range map[string]string{"q": "q: The member at router A is the leader of the cluster c1, but no majority stores", "well": "well: No sender or receiver"} {
		var out strings.Builder
		if err := Why(t.Context(), f.open, "$management", address, Options{Now: time.Now}, &out); err != nil || !strings.HasPrefix(out.String(), want) {
			t.Errorf("%v, want %q first:\n%s", err, want, &out)
		}
	}
}

func TestUnreachableRouterComesFirst(t *testing.T) {
	for _, tt := range []struct {
		missing unreachableRouter
		want    string
	}{
		{unreachableRouter{id: "B", reason: "it has stopped"}, "work: Router B is unreachable"},
		{forbiddenRouter("B"), "work: No sender or receiver is attached to work. Clients of router B are not known"},
	} {
		n := &snapshot{missing: []unreachableRouter{tt.missing}, addresses: map[string]*addressState{}}
		d := n.diagnose("work")
		d.reasons[0] = d.withHint(d.reasons[0])
		var out strings.Builder
		if d.print(&routerView{out: &out}); !strings.HasPrefix(out.String(), tt.want) {
			t.Errorf("--why prints\n%s\nwant it to start with %q", &out, tt.want)
		}
	}
}

func TestSuggestedCommandSelectsTheRouterOfTheReason(t *testing.T) {
	hub := &routerView{router: "H"}
	s := routerState{routerView: hub, surveyed: map[string]*routerView{"H": hub, "I": {router: "I"}, "E": {router: "E", edge: true}}}
	for router, want := range map[string]string{"H": "-r H", "I": "-r I", "E": "-d E", "unknown": "-r unknown"} {
		blocked, err := client.ParseJSON([]byte(`{"code": "queue-full", "router": "` + router + `"}`))
		if err != nil {
			t.Fatal(err)
		}
		if why, _ := s.parseReason(blocked.(client.Map)); !strings.HasPrefix((Options{}).stepText(why.nextStep()), "qdstat "+want+" --queues") {
			t.Errorf("the step for router %s is %q, want the option %s", router, Options{}.stepText(why.nextStep()), want)
		}
	}
}

func TestLostPathSuggestsTheRouterThatReportsIt(t *testing.T) {
	s := &routerState{routerView: &routerView{router: "A"}}
	why, _ := s.parseReason(client.Map{{Key: "code", Value: "path-lost"}, {Key: "router", Value: "B"}})
	if got, want := (Options{}).stepText(why.nextStep()), "qdstat -r A -n"; got != want {
		t.Errorf("the next step is %q, want %q", got, want)
	}
}

func TestLateRouterIsNotBlamed(t *testing.T) {
	n := &snapshot{missing: []unreachableRouter{silentRouter("A", client.Failf("Timeout", "Sending"))}, addresses: map[string]*addressState{}}
	n.address("work").reported = []reason{{code: "unsettled", router: "A", reporter: &routerState{routerView: &routerView{router: "B"}}}}
	r := n.diagnose("work").reasons[0]
	if r.severity != severityWarning || !strings.Contains(r.cause, "slow") || r.nextStep().command.String() != "qdstat -r B --neighbours" {
		t.Errorf("%+v, want a warning about the network", r)
	}
}
