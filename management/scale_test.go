package management

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/access"
	"qdrouter/internal/testkit/alloctest"
)

var acme = &access.Requester{Permissions: access.Permissions{Scope: access.Tenant, Space: "acme/", Change: true}}

func subscriptionTo(topic string, i int) queue.Definition {
	name := fmt.Sprint("s", i)
	return queue.Definition{Name: topic + "/$sub/c/" + name, Subscription: queue.Subscription{Topic: topic, Client: topic, Name: name, Durable: true}}
}

// withBroker returns a fixture whose broker b has the definitions.
func withBroker(t *testing.T, definitions ...queue.Definition) *fixture {
	b := newFixture(t, standaloneConf)
	b.want(t, statusCreated, "", attrs(), "operation=CREATE", "type=broker", "name=b")
	t.Cleanup(func() { b.server.Broker("b").Close() })
	if err := b.server.Broker("b").Declare(definitions...); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestRequestDoesNotReadOtherQueues(t *testing.T) {
	const others, allowed = 5000, 100 // bytes for each of the others; a row has about 1,000
	topic := queue.Topic{Enabled: true}
	all := []queue.Definition{{Name: "news", Topic: topic}, {Name: "acme/t", Topic: topic}, subscriptionTo("acme/t", 0)}
	for i := range others {
		all = append(all, subscriptionTo("news", i))
	}
	b := withBroker(t, all...)
	for _, c := range []struct {
		requester *access.Requester
		request   string
		body      amqp.Map
	}{
		{nil, "operation=READ type=subscription name=news/$sub/c/s1", nil},
		{nil, "operation=DELETE type=subscription identity=b/news/$sub/c/s1", nil},
		{nil, "operation=READ type=topic name=acme/t", nil},
		{nil, "operation=QUERY entityType=queue count=10", nil},
		{nil, "operation=QUERY entityType=subscription offset=3000 count=10", nil},
		{nil, "operation=CREATE type=replicationSource name=events", attrs("linkRoute", false)},
		{nil, "operation=QUERY entityType=replicationSource", nil},
		{acme, "operation=CREATE type=queue name=acme/q", attrs("waypoint", false)},
		{acme, "operation=UPDATE type=queue name=acme/q", attrs("maxCount", 7)},
		{acme, "operation=QUERY entityType=queue", nil},
		{acme, "operation=DELETE type=queue name=acme/q", nil},
		{acme, "operation=QUERY entityType=subscription", nil},
		{acme, "operation=DELETE type=subscription name=acme/t/$sub/c/s0", nil},
		{nil, "operation=DELETE type=topic name=acme/t", nil},
	} {
		var resp Response
		used := alloctest.Bytes(func() {
			resp = b.Handle(Request{Properties: props(strings.Fields(c.request)...), Body: c.body, requester: c.requester})
		})
		if resp.Status >= 300 || used > others*allowed {
			t.Errorf("%s: status %d %s, and %d bytes allocated beside %d subscriptions", c.request, resp.Status, resp.Description, used, others)
		}
	}
}

// column returns the first column of a QUERY for one attribute.
func (b *fixture) column(t *testing.T, requester *access.Requester, attribute string, properties ...string) (values []string) {
	t.Helper()
	resp := b.Handle(Request{Properties: props(append(properties, "operation=QUERY")...), Body: attrs("attributeNames", amqp.List{attribute}), requester: requester})
	p, ok := resp.Body.(*page)
	if !ok {
		t.Fatalf("%v: %d %s", properties, resp.Status, resp.Description)
	}
	for i := p.from; i < p.to; i++ {
		values = append(values, scalarText(p.cell(i, 0)))
	}
	return values
}

func TestPagesOfQueuesHaveTheQueuesOfTheFirst(t *testing.T) {
	var all []queue.Definition
	var want []string
	for i := range 3 * nodeBlock {
		want = append(want, fmt.Sprintf("q%03d", i))
		all = append(all, queue.Definition{Name: want[i]})
	}
	b := withBroker(t, all...)
	got := b.column(t, nil, "name", "entityType=queue", "count=10")
	b.want(t, statusNoContent, "", nil, "operation=DELETE", "type=queue", "name=q000")
	b.want(t, statusNoContent, "", nil, "operation=DELETE", "type=queue", "name=q150")
	b.want(t, statusCreated, "", attrs("waypoint", false), "operation=CREATE", "type=queue", "name=q100a")
	if got = append(got, b.column(t, nil, "name", "entityType=queue", "offset=10")...); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTenantListsItsEntitiesInEverySpelling(t *testing.T) {
	b := withBroker(t, queue.Definition{Name: "acme/b"}, queue.Definition{Name: "/acme/a"}, queue.Definition{Name: "acme/c/"}, queue.Definition{Name: "acme/"},
		queue.Definition{Name: "acmes/d"})
	if got, want := b.column(t, acme, "name", "entityType=queue"), []string{"/acme/a", "acme/b", "acme/c/"}; !slices.Equal(got, want) {
		t.Errorf("queues: got %v, want %v", got, want)
	}
	for _, prefix := range []string{"acme/z", "other/x", "acme/gone", "acme/y"} {
		b.want(t, statusCreated, "", attrs("prefix", prefix), "operation=CREATE", "type=router.config.address", "name="+prefix)
		b.column(t, acme, "name", "entityType=router.config.address")
	}
	b.want(t, statusNoContent, "", nil, "operation=DELETE", "type=router.config.address", "name=acme/gone")
	if got, want := b.column(t, acme, "name", "entityType=router.config.address"), []string{"acme/z", "acme/y"}; !slices.Equal(got, want) {
		t.Errorf("address configurations: got %v, want %v", got, want)
	}
}
