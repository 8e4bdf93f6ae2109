package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// A cannedRouter answers queries with the entities of a JSON object, whose keys are entity types.
type cannedRouter struct {
	entities client.Map
	queries  map[string]int // by entity type
}

func (c *cannedRouter) answer(_ context.Context, r client.Request) (client.Reply, error) {
	entityType := strings.TrimPrefix(r.Properties.Text("entityType"), "org.apache.qpid.dispatch.")
	c.queries[entityType]++
	asked, _ := r.Body.(client.Map).Get("attributeNames")
	found, _ := c.entities.Get(entityType)
	names, results := asked.([]any), []any{}
	entities, _ := found.([]any)
	if len(names) == 0 && len(entities) > 0 {
		for _, e := range entities[0].(client.Map) {
			names = append(names, e.Key)
		}
	}
	for _, entity := range entities {
		row := make([]any, len(names))
		for i, name := range names {
			row[i], _ = entity.(client.Map).Get(name.(string))
		}
		results = append(results, row)
	}
	return client.Reply{Status: client.StatusOK, Body: client.Encode(client.Map{{Key: "attributeNames", Value: names}, {Key: "results", Value: results}})}, nil
}

// addCanned adds a router with one client and one external broker to an observer, and polls it.
func addCanned(t *testing.T, o *observer, id, entities string) *cannedRouter {
	t.Helper()
	const connections = `"connection": [{"identity": "1", "container": "app", "host": "h", "role": "normal"}, {"identity": "2", "role": "route-container"}]`
	if !strings.Contains(entities, `"router":`) {
		entities += `, "router": [{"mode": "edge", "version": "1"}]`
	}
	parsed, err := client.ParseJSON([]byte("{" + connections + ", " + strings.TrimPrefix(entities, ", ") + "}"))
	if err != nil {
		t.Fatal(err)
	}
	c := &cannedRouter{parsed.(client.Map), map[string]int{}}
	o.routers[id] = &polledRouter{id: id, unsupported: map[string]bool{}, agent: client.NewAgent(c.answer)}
	if err := o.poll(t.Context(), o.routers[id]); err != nil {
		t.Fatal(err)
	}
	return c
}

// MG 18.13: for each cause of a failure of qdstat --doctor, and for each comparison, the view has a
// problem or a doubt.
func TestViewHasWhatDoctorFinds(t *testing.T) {
	link := func(key, direction, connection, more string) string {
		return fmt.Sprintf(`"router.link": [{"owningAddr": %q, "linkDir": %q, "connectionId": %q, "creditAvailable": 1%s}]`, key, direction, connection, more)
	}
	receiver := func(key, distribution string) string {
		return fmt.Sprintf(`"router.address": [{"key": %q, "distribution": %q, "subscriberCount": 1}], `, key, distribution) + link(key, "out", "1", "")
	}
	member := func(users, vhost string) string {
		return fmt.Sprintf(`"broker": [{"name": "b", "storeId": "s"}], "brokerCluster": [{"name": "c", "broker": "b", "clusterID": "c", "usersDigest": %q}],
			"vhost": [{"hostname": %q}]`, users, vhost)
	}
	route := func(match, broker, containerID string) string {
		return fmt.Sprintf(`"router": [{"linkRouteCount": 1}], "router.config.linkRoute": [{%s, "subscriptionOwners": {%q: %q}}]`, match, broker, containerID)
	}
	const (
		news      = `"prefix": "news"`
		multicast = `"router.config.address": [{"prefix": "q", "distribution": "multicast"}]`
		waypoint  = `"router.config.address": [{"prefix": "q", "ingressPhase": 0, "egressPhase": 1}], `
		store     = `"broker": [{"name": "b", "storeId": "s"}]`
	)
	for _, c := range []struct{ a, b, want string }{
		{multicast, multicast, ""},
		{member("u", "v"), member("u", "v"), ""},
		{receiver("M0q", "balanced"), receiver("M0q", "multicast"), "critical Routers disagree about the distribution of q.*; page q critical"},
		{receiver("M0q/x", "multicast") + ", " + multicast, "", "warning Routers disagree about q: it is multicast at router A.*; page q/x warning"},
		{waypoint + receiver("M1q", "balanced"), receiver("M0q", "balanced"), "critical .* router B has no address section .*app.* bypasses the broker; page q critical"},
		{waypoint + receiver("M1q", "balanced"), waypoint + `"router.config.autoLink": [{"address": "q", "direction": "out"}]`, "warning Consumer .* gets nothing .*; page q warning"},
		{link("M0q", "in", "1", `, "peer": "7"`), receiver("M0q", "balanced"), "warning Client .* bypasses the broker .*; page q warning"},
		{route(news, "x", "A"), route(news, "x", "A"), ""},
		{route(news, "x", "A"), route(news, "y", "B"), ""},
		{route(news, "x", "A"), route(`"prefix": "sport"`, "x", "B"), ""},
		{route(news, "x", "A"), route(`"pattern": "news.#"`, "x", "B"), "critical Routers A and B .* different container ids, A and B.*"},
		{store, store, "critical Brokers b of router A and b of router B have the same store id.*"},
		{member("u", "v"), member("u", "w"), `warning .* differ in their policy \(vhost v\).*`},
		{member("u", "v"), member("x", "v"), "warning .* have different users.*"},
		{`"queue": [{"name": "q", "site": "live"}, {"name": "out", "site": "live", "forwardTo": "q"}]`, `"queue": [{"name": "q", "site": "live"}]`, "warning Routers A and B both have q.*"},
		{`"problem": [{"kind": "autolink-down", "severity": "info", "text": "Down"}]`, "", "warning Down"},
		{link("M0q", "in", "1", `, "blockedReason": {"code": "no-consumer"}`), "", "doubt Messages for q are blocked at the moment"},
		{`"router": [{"defaultDistribution": "multicast"}]`, `"router": [{"defaultDistribution": "closest"}]`,
			"doubt The defaultDistribution is multicast at router A, but not at router B"},
		{`"router": [{"defaultDistribution": "multicast"}]`, "", ""}, // router B is too old to report its own
	} {
		o := newObserver("A", access.All, nil)
		addCanned(t, o, "A", c.a)
		addCanned(t, o, "B", c.b)
		if got := verdictsOf(t, o); !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("A with %s\nB with %s\ngot  %q\nwant %q", c.a, c.b, got, c.want)
		}
	}
}

// verdictsOf publishes a view, and returns its problems, its disputed addresses and its doubts.
func verdictsOf(t *testing.T, o *observer) string {
	o.changed, o.rounds = true, discoveryRounds
	o.publish()
	var n network
	if err := json.Unmarshal(o.last.plain, &n); err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, p := range n.Problems {
		all = append(all, p.Severity+" "+p.Text)
	}
	for _, a := range n.Addresses {
		if a.Disagreement != nil {
			all = append(all, "page "+a.Name+" "+a.Disagreement.Severity)
		}
	}
	for _, d := range n.Doubts {
		all = append(all, "doubt "+d.Text)
	}
	return strings.Join(all, "; ")
}

func TestEdgeRouterThatWasNotYetAskedIsADoubt(t *testing.T) {
	o := newObserver("A", access.All, nil)
	addCanned(t, o, "A", "")
	o.routers["A"].edges = []string{"E"}
	if got, want := verdictsOf(t, o), "doubt The console is still looking for routers"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	o.scope.Scope = access.Router // the edge router is never asked
	if got := verdictsOf(t, o); got != "" {
		t.Errorf("a user who may see only router A gets %q", got)
	}
}

func TestRouterThatRefusesTheConsoleIsADoubt(t *testing.T) {
	o := newObserver("A", access.All, nil)
	addCanned(t, o, "A", "")
	for _, refusal := range []error{
		errors.New("REJECTED: Condition('amqp:unauthorized-access', 'policy violation on target')"),
		&client.StatusError{Status: client.StatusForbidden},
	} {
		o.routers["A"].notePollError(refusal)
		if got, want := verdictsOf(t, o), "doubt Router A does not allow this user or edge router to query it"; got != want {
			t.Errorf("%v: got %q, want %q", refusal, got, want)
		}
	}
}

func TestRouterThatLeftBeforeTheFirstViewIsADoubt(t *testing.T) {
	o := newObserver("A", access.All, nil)
	o.departed = []string{"B"}
	if got, want := verdictsOf(t, o), "doubt Router B is unreachable"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSettingsAreReadSeldom(t *testing.T) {
	for _, c := range []struct {
		scope          access.Permissions
		sections       int
		between        time.Duration // two polls
		wantInTenPolls int
	}{
		{access.All, 1, 0, 1},
		{access.All, 1, settingsPeriod, 10},
		{access.All, 4 * settingsRowsPerPoll, settingsPeriod, 2},
		{access.Permissions{Scope: access.Tenant, Space: "acme/"}, 1, settingsPeriod, 0},
	} {
		o := newObserver("A", c.scope, nil)
		router := addCanned(t, o, "A", `"router.config.address": [{}`+strings.Repeat(", {}", c.sections-1)+"]")
		for range 9 {
			r := o.routers["A"]
			r.settings.readAt = r.settings.readAt.Add(-c.between)
			if err := o.poll(t.Context(), r); err != nil {
				t.Fatal(err)
			}
		}
		if q := router.queries; q["router.config.address"] != c.wantInTenPolls || q["policy"]+q["vhost"]+q["router.config.autoLink"] > 0 {
			t.Errorf("%+v: the queries are %v", c, q)
		}
	}
}
