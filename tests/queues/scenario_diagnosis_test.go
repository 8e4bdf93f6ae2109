package queues

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// awaitTool waits until a tool's output at a router matches a regular expression, and returns the output. The words of the command are
// separated by spaces.
func (r *router) awaitTool(command, want string) (out string) {
	r.t.Helper()
	words := strings.Fields(command)
	rig.Eventually(r.t, patience, func() bool {
		text, _ := exec.Command(rig.Program(words[0]), append(words[1:], "-b", fmt.Sprint("127.0.0.1:", r.clients))...).CombinedOutput()
		out = string(text)
		return regexp.MustCompile(want).MatchString(out)
	}, func() string { return fmt.Sprintf("%s at router %s prints\n%s\nwant %s", command, r.id, out, want) })
	return out
}

func expectOnce(t *testing.T, out string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if n := strings.Count(out, phrase); n != 1 {
			t.Errorf("%q appears %d times, want once:\n%s", phrase, n, out)
		}
	}
}

// QUEUE 2.5: the tools name the broker that a name waits for, with or without clients, and the command that forgets it.
func TestToolsNameTheAwaitedBroker(t *testing.T) {
	t.Parallel()
	hub := interior(t, "H")
	host := interior(t, "A", storeSection(t), queueSection("orders"), topicSection("news"), section("queueTemplate", attributes{"prefix": "jobs"})).join(hub)
	leaf := edge(t, "E").join(hub)
	start(hub, host, leaf)
	leaf.awaitTool("qdmanage query --type knownBroker", `"nameCount": 3`)
	hub.awaitTool("qdstat --doctor", "(?m)^ok +no queue or topic waits")
	host.process.Kill()

	explained := func() {
		t.Helper()
		for _, r := range []*router{hub, leaf} {
			for _, name := range []string{"orders", "news", "jobs.1"} {
				out := r.awaitTool("qdstat --why "+name, `^`+name+`: Router A is unreachable\. The \w+ `+name+` is unavailable.* router A, .* for \d+ s\. .* qdmanage forget --name A:broker\n`+
					`Next: qdmanage -b \S+ -r H forget --name A:broker   #`)
				expectOnce(t, out, "is unavailable")
			}
		}
	}
	explained()
	hub.awaitTool("qdstat --doctor", `Router A is unreachable: .*\n +next: qdstat -b \S+ -n\n`)
	leaf.awaitTool("qdstat --doctor", `Router A is unreachable: .*\n +next: qdstat -b \S+ -r H -n\n`)
	for _, r := range []*router{hub, leaf} {
		s := r.connect(t)
		startSubscribing(s, "news", durableSubscriber("all"))
		s.sendAttach("orders", senderAttach())
		s.sendAttach("jobs.1", senderAttach())
	}
	explained()

	out := leaf.awaitTool("qdstat --doctor", `FAIL +Broker broker of router A has been offline for at least .* 3 of .*\n +next: qdmanage -b \S+ -r H forget --name A:broker `)
	expectOnce(t, out, "has been offline")
	leaf.awaitTool("qdmanage forget --name A:broker", `"forgottenNames": 3`)
	hub.awaitTool("qdmanage query --type knownBroker", `^\[\]`)
	if out := hub.awaitTool("qdstat --why news", "^news: "); strings.Contains(out, "forget") {
		t.Errorf("the name still waits:\n%s", out)
	}
}

// QUEUE 2.6: force creates conflicts, and the tools report each of them once.
func TestToolsReportNameConflicts(t *testing.T) {
	t.Parallel()
	first := interior(t, "A", storeSection(t), queueSection("orders"), queueSection("news"), section("queueTemplate", attributes{"prefix": "jobs"}))
	second := interior(t, "B", section("broker", attributes{"name": "memory"})).join(first)
	start(first, second)
	second.awaitTool("qdmanage query --type knownBroker", `"nameCount": 3`)
	for _, entity := range []string{"queue --name orders", "topic --name news", "topicTemplate --name jobs prefix=jobs"} {
		second.awaitTool("qdmanage create --type "+entity, "already exists")
		second.awaitTool("qdmanage create --type "+entity+" force=true", `"identity"`)
	}
	out := first.awaitTool("qdstat --doctor", `FAIL +The name 'news' is a queue at .*router A and a topic at .*router B.*\n +next: qdmanage .* nameConflict`)
	expectOnce(t, out, "The name 'news'", "FAIL    The name 'jobs'", "warn    The queue 'orders' is durable")
	if strings.Contains(strings.ToLower(out), "address news is blocked") {
		t.Errorf("the conflict is reported again for its address:\n%s", out)
	}
	for _, name := range []string{"news", "jobs.1"} {
		out = second.awaitTool("qdstat --why "+name, `^\S+ The name .* is a queue at .*router A and a topic at .*router B.*\nNext: qdmanage .* nameConflict`)
		expectOnce(t, out, "takes no new links")
	}
}

// QUEUE 2.11: --doctor warns about a state file that cannot be written.
func TestDoctorReportsAnUnwritableStateFile(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", queueSection("orders"))
	other := interior(t, "B").join(host)
	other.settings = attributes{"stateDir": filepath.Join(other.path, "below-a-file")}
	start(host, other)
	host.awaitTool("qdstat --doctor", `warn +Router B will not remember .* cannot be written.*\n +next: set stateDir`)
}

func TestToolsExplainATemplateThatOnlyAFollowerHas(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	start(c.members...)
	leader := c.awaitLeader()
	follower := c.follower(leader)
	reply, err := follower.agent(t).create("queueTemplate", "jobs", attributes{"prefix": "jobs"})
	if warning, _ := reply.Get("warning"); err != nil || !strings.Contains(fmt.Sprint(warning), "create it at every member") {
		t.Fatalf("CREATE at a follower: error %v, warning %v", err, warning)
	}
	for _, out := range []string{
		leader.awaitTool("qdstat --why jobs.1", "follows a cluster whose leader does not"),
		leader.awaitTool("qdstat --doctor", "has 1 queues, topics or templates that its cluster's leader lacks"),
	} {
		if strings.Contains(out, "forget") {
			t.Errorf("a healthy member should not be forgotten:\n%s", out)
		}
	}
	leader.agent(t).mustCreate("queueTemplate", "jobs", attributes{"prefix": "jobs"})
	follower.publish("jobs.1", "first")
	if rows := leader.query(t, "knownBroker", "name"); len(rows) != 1 {
		t.Errorf("the known brokers are %v, want only the cluster", rows)
	}
}

func TestToolsNameAHungActiveConsumer(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("queue", attributes{"name": "jobs", "singleActiveConsumer": true}))
	start(r)
	r.publish("jobs", numbers(0, 10)...)
	accept(dialAs(t, r.clients, "hung-worker").session().receiver("jobs").fetch("0"))
	dialAs(t, r.clients, "standby-worker").session().receiver("jobs").grant(100)
	r.awaitTool("qdstat --why jobs", `^jobs: Consumer hung-worker .* is the active consumer .* backlog is 9 messages.*\nNext: qdmanage .* adminStatus=deleted`)
	r.awaitTool("qdstat --doctor", `warn +Address jobs: Consumer hung-worker .* is the active consumer`)
}

func TestToolsNameAWildcardSubscriber(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("topicTemplate", attributes{"prefix": "events"}))
	start(r)
	r.connect(t).receiver("events.>").grant(10)
	r.awaitTool("qdstat --why events.>", `^events\.>: Subscribers of .* the wildcards are \* and #`)
	r.awaitTool("qdstat --doctor", `warn +Address events\.>: Subscribers of`)
}

func TestWhyNamesTheSubscriptionsOfOtherAddresses(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxCount": 2}), section("topic", attributes{"name": "news", "maxCount": 2}),
		section("subscription", attributes{"topic": "news", "name": "billing"}))
	start(r)
	s := dialAs(t, r.clients, "audit").session()
	s.receiver("events.*", durableSubscriber("all")).suspend()
	s.sender(named, "events.eu").put(numbered(2)...)
	s.sender(named, "news").put(numbered(2)...)
	r.awaitTool("qdstat --why events.eu", `^events\.eu: The subscription all of client audit `)
	r.awaitTool("qdstat --why news", `^news: The subscription news::billing `)
	r.awaitTool("qdstat --why news::billing", `^news::billing: The subscription news::billing `)
}

func TestWhyNamesAShardInMemory(t *testing.T) {
	t.Parallel()
	first := interior(t, "A", storeSection(t), queueSection("orders"))
	second := interior(t, "B", queueSection("orders")).join(first)
	start(first, second)
	first.awaitTool("qdstat --why orders", `^orders: The queue orders is durable at router A, but its shard at router B is in memory`)
}

func TestToolsNameAClusterWithoutARouterNetwork(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	for _, id := range []string{"A", "B", "C"} {
		c.members = append(c.members, interior(t, id, queueSection("orders")))
	}
	formCluster(c.members, attributes{"electionTimeout": 2000})
	start(c.members...)
	leader := c.awaitLeader()
	follower := c.followers(leader)[0]
	cause := "Router " + follower.id + " has no route to router " + leader.id + ", the leader of the cluster .* no working inter-router connection"
	follower.awaitTool("qdstat --why orders", "^orders: "+cause)
	if out := follower.awaitTool("qdstat --doctor", "^FAIL +"+cause); strings.Contains(out, "forget") {
		t.Errorf("a healthy cluster should not be forgotten:\n%s", out)
	}
}

// The reports of clients have no rows for the links between a router and its queues, whether or not those have a waypoint.
func TestReportsListOnlyClients(t *testing.T) {
	t.Parallel()
	exchange := section("exchange", attributes{"name": "x", "address": "x"}) + section("binding", attributes{"exchangeName": "x", "nextHopAddress": "bound"})
	host := edge(t, "E", queueSection("orders"), queueSection("bound"), exchange)
	access := interior(t, "A")
	start(access, host.join(access))
	access.awaitOnline(host)
	dialAs(t, access.clients, "worker").session().receiver("bound").grant(10)
	access.connect(t).sender(named, "orders").put(text("1"))
	host.agent(t).await("queue", "bound", attributes{"consumerCount": 1})
	host.awaitTool("qdstat --autolinks", "bound .* active")
	for _, command := range []string{"qdstat --clients", "qdstat --top"} {
		if out := host.awaitTool(command, "(?i)client"); strings.Contains(out, "in-process") {
			t.Errorf("%s lists the router's own links:\n%s", command, out)
		}
	}
	access.awaitTool("qdstat --why bound", "^bound: no messages are waiting")
}
