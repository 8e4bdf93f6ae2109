package management

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router"
)

// CREATE, UPDATE and DELETE of a vhost take effect immediately. An invalid vhost gets a 500 in 1.19's wording, and the previous
// rules stay (MG 7.13).
func TestVhosts(t *testing.T) {
	b := newFixture(t, "router {\n id: solo\n mode: standalone\n}\npolicy {\n enableVhostPolicy: yes\n}\n")
	vhost := func(name string) string {
		return b.policy.Admit(&router.Opening{Incoming: true, Hostname: name, User: "u", Host: "10.0.0.1:5"}).Vhost
	}
	group := attrs("g", attrs("users", "u", "remoteHosts", "*"))
	b.want(t, 201, "", attrs("hostname", "v", "groups", group), "operation=CREATE", "type=vhost", "name=mine")
	if got := vhost("v"); got != "v" {
		t.Errorf("the new vhost is %q", got)
	}
	b.want(t, 200, "", attrs("hostname", "v", "aliases", "a", "maxConnections", int32(3)), "operation=UPDATE", "type=vhost", "name=mine")
	if got := vhost("a"); got != "v" {
		t.Errorf("the new alias is of %q", got)
	}
	for _, tt := range []struct {
		text, name string
		body       amqp.Map
	}{
		{"PolicyError: Policy 'v' is invalid: Policy vhost 'v' option 'maxConnections' has error", "mine", attrs("maxConnections", int64(1<<31))},
		{"PolicyError: Policy 'v' is invalid: Policy vhost 'v' user group 'g' specifies conflicting 'sources'", "mine",
			attrs("groups", attrs("g", attrs("sources", "x", "sourcePattern", "x")))},
		{"PolicyError: Policy for vhost 'w' defines alias 'v' which conflicts", "", attrs("hostname", "w", "aliases", "v")},
	} {
		if tt.name == "" {
			b.want(t, 500, tt.text, tt.body, "operation=CREATE", "type=vhost")
		} else {
			b.want(t, 500, tt.text, tt.body, "operation=UPDATE", "type=vhost", "name="+tt.name)
		}
	}
	if got := vhost("a"); got != "v" {
		t.Errorf("after refused changes the alias is of %q", got)
	}
	_, rows := rowsOf(t, b.request(nil, "operation=QUERY", "entityType=vhostStats"))
	if len(rows) != 1 {
		t.Fatalf("rows %v", rows)
	}
	checkSubset(t, map[string]any{"id": "v", "connectionsApproved": int32(3), "connectionsCurrent": int32(3), "perUserState": attrs("u", amqp.List{"10.0.0.1:5", "10.0.0.1:5", "10.0.0.1:5"})}, rows[0])
	b.want(t, 204, "", nil, "operation=DELETE", "type=vhost", "name=mine")
	if got := vhost("v"); got != "" {
		t.Errorf("the deleted vhost is still %q", got)
	}
}

// SEC 6.12: no request lifts a policy that a vhost has enabled, and an export keeps it.
func TestDeletingTheLastVhostOpensNothing(t *testing.T) {
	isEnabled := func(b *fixture) any {
		_, rows := rowsOf(t, b.request(nil, "operation=QUERY", "entityType=policy"))
		return rows[0]["enableVhostPolicy"]
	}
	startedFixture(t, "router { id: solo }").want(t, 400, "The first vhost would enable the policy", amqp.Map{{Key: "hostname", Value: "v"}}, "operation=CREATE", "type=vhost", "name=v")

	requested := startedFixture(t, "router { id: solo }\nvhost { name: w; hostname: w }")
	requested.perform(t, "CREATE vhost v hostname=v")
	if _, err := requested.Reload(parseFile(t, "router { id: solo }")); err != nil {
		t.Fatal(err)
	}
	requested.want(t, 400, "Deleting the last vhost would lift every restriction", nil, "operation=DELETE", "type=vhost", "name=v")

	filed := startedFixture(t, "router { id: solo }\nvhost { name: v; hostname: v }")
	filed.perform(t, "DELETE vhost v")
	if isEnabled(requested) != true || isEnabled(filed) != true {
		t.Errorf("the policy is enabled: %v and %v", isEnabled(requested), isEnabled(filed))
	}
	if all, _ := filed.exported(t, false); !strings.Contains(fmt.Sprint(all), "enableVhostPolicy:true") {
		t.Errorf("the export would have no policy: %v", all)
	}
}

// A request is limited by the permissions of the connection that it arrived on (MG 9).
func TestRequesterPermissions(t *testing.T) {
	b := newFixture(t, reloadConf)
	b.core.connections = []router.ConnectionInfo{{ID: 1}}
	kill := func(status int, text string) {
		t.Helper()
		b.want(t, status, text, attrs("adminStatus", "deleted"), "operation=UPDATE", "type=connection", "identity=1")
	}
	route := func(status int, text string) {
		t.Helper()
		b.want(t, status, text, attrs("pattern", "a.#", "direction", "in"), "operation=CREATE", "type=org.apache.qpid.dispatch.router.connection.linkRoute")
	}
	b.core.rights = map[uint64]*router.Rights{7: {}} // connection 7 is the requester
	kill(403, "You are not allowed to perform this operation.")
	route(403, "Forbidden")
	b.core.rights[7] = &router.Rights{AdminStatusUpdate: true, DynamicLinkRoutes: true}
	kill(200, "")
	route(201, "")
}
