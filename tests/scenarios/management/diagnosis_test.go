package management

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// awaitTool waits until a tool's output at a router matches a regular expression, and returns the output. The words of the command are
// separated by spaces.
func awaitTool(r *Router, command, want string) (out string) {
	r.T.Helper()
	words := strings.Fields(command)
	rig.Eventually(r.T, Patience, func() bool {
		text, _ := exec.Command(rig.Program(words[0]), append(words[1:], "-b", fmt.Sprint("127.0.0.1:", r.Clients))...).CombinedOutput()
		out = string(text)
		return regexp.MustCompile(want).MatchString(out)
	}, func() string { return fmt.Sprintf("%s at router %s prints\n%s\nwant %s", command, r.ID, out, want) })
	return out
}

// QUEUE 2.5: the tools name the broker that a name waits for, with or without clients, and the command that forgets it.
func TestToolsNameTheAwaitedBroker(t *testing.T) {
	t.Parallel()
	hub := Interior(t, "H")
	host := Interior(t, "A", StoreSection(t), QueueSection("orders"), TopicSection("news"), Section("queueTemplate", Attributes{"prefix": "jobs"})).Join(hub)
	leaf := Edge(t, "E").Join(hub)
	Start(hub, host, leaf)
	awaitTool(leaf, "qdmanage query --type knownBroker", `"nameCount": 3`)
	awaitTool(hub, "qdstat --doctor", "(?m)^ok +no router lists a warning")
	host.Process.Kill()

	explained := func() {
		t.Helper()
		for _, r := range []*Router{hub, leaf} {
			for _, name := range []string{"orders", "news", "jobs.1"} {
				out := awaitTool(r, "qdstat --why "+name, `^`+name+`: Router A is unreachable\. The \w+ `+name+` is unavailable.* router A, .* for \d+ s\. .* qdmanage forget --name A:broker\n`+
					`Next: qdmanage -b \S+ -r H forget --name A:broker   #`)
				ExpectOnce(t, out, "is unavailable")
			}
		}
	}
	explained()
	awaitTool(hub, "qdstat --doctor", `Router A is unreachable: .*\n +next: qdstat -b \S+ -n\n`)
	awaitTool(leaf, "qdstat --doctor", `Router A is unreachable: .*\n +next: qdstat -b \S+ -r H -n\n`)
	for _, r := range []*Router{hub, leaf} {
		s := r.Connect(t)
		StartSubscribing(s, "news", DurableSubscriber("all"))
		s.SendAttach("orders", SenderAttach())
		s.SendAttach("jobs.1", SenderAttach())
	}
	explained()

	out := awaitTool(leaf, "qdstat --doctor", `FAIL +Broker broker of router A has been offline for at least .* 3 of .*\n +next: qdmanage -b \S+ -r H forget --name A:broker `)
	ExpectOnce(t, out, "has been offline")
	awaitTool(leaf, "qdmanage forget --name A:broker", `"forgottenNames": 3`)
	awaitTool(hub, "qdmanage query --type knownBroker", `^\[\]`)
	if out := awaitTool(hub, "qdstat --why news", "^news: "); strings.Contains(out, "forget") {
		t.Errorf("the name still waits:\n%s", out)
	}
}

// QUEUE 2.6: force creates conflicts, and the tools report each of them once.
func TestToolsReportNameConflicts(t *testing.T) {
	t.Parallel()
	first := Interior(t, "A", StoreSection(t), QueueSection("orders"), QueueSection("news"), Section("queueTemplate", Attributes{"prefix": "jobs"}))
	second := Interior(t, "B", Section("broker", Attributes{"name": "memory"})).Join(first)
	Start(first, second)
	awaitTool(second, "qdmanage query --type knownBroker", `"nameCount": 3`)
	for _, entity := range []string{"queue --name orders durable=no", "topic --name news", "topicTemplate --name jobs prefix=jobs"} {
		awaitTool(second, "qdmanage create --type "+entity, "already exists")
		awaitTool(second, "qdmanage create --type "+entity+" force=true", `"identity"`)
	}
	out := awaitTool(first, "qdstat --doctor", `FAIL +The name 'news' is a queue at .*router A and a topic at .*router B.*\n +next: qdmanage .* nameConflict`)
	ExpectOnce(t, out, "The name 'news'", "FAIL    The name 'jobs'", "warn    The queue 'orders' is durable")
	if strings.Contains(strings.ToLower(out), "address news is blocked") {
		t.Errorf("the conflict is reported again for its address:\n%s", out)
	}
	for _, name := range []string{"news", "jobs.1"} {
		out = awaitTool(second, "qdstat --why "+name, `^\S+ The name .* is a queue at .*router A and a topic at .*router B.*\nNext: qdmanage .* nameConflict`)
		ExpectOnce(t, out, "takes no new links")
	}
}

// QUEUE 2.11: --doctor warns about a state file that cannot be written.
func TestDoctorReportsAnUnwritableStateFile(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", QueueSection("orders"))
	other := Interior(t, "B").Join(host)
	other.Settings = Attributes{"stateDir": filepath.Join(other.Path, "below-a-file")}
	Start(host, other)
	awaitTool(host, "qdstat --doctor", `warn +Router B will not remember .* cannot be written.*\n +next: set stateDir`)
}

func TestToolsExplainATemplateThatOnlyAFollowerHas(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, nil)
	Start(c.Members...)
	leader := c.AwaitLeader()
	follower := c.Follower(leader)
	reply, err := follower.Agent(t).Create("queueTemplate", "jobs", Attributes{"prefix": "jobs"})
	if warning, _ := reply.Get("warning"); err != nil || !strings.Contains(fmt.Sprint(warning), "create it at every member") {
		t.Fatalf("CREATE at a follower: error %v, warning %v", err, warning)
	}
	for _, out := range []string{
		awaitTool(leader, "qdstat --why jobs.1", "follows a cluster whose leader does not"),
		awaitTool(leader, "qdstat --doctor", "has 1 queues, topics or templates that its cluster's leader lacks"),
	} {
		if strings.Contains(out, "forget") {
			t.Errorf("a healthy member should not be forgotten:\n%s", out)
		}
	}
	leader.Agent(t).MustCreate("queueTemplate", "jobs", Attributes{"prefix": "jobs"})
	follower.Publish("jobs.1", "first")
	if rows := leader.Query(t, "knownBroker", "name"); len(rows) != 1 {
		t.Errorf("the known brokers are %v, want only the cluster", rows)
	}
}

func TestToolsNameAHungActiveConsumer(t *testing.T) {
	t.Parallel()
	r := Standalone(t, Section("queue", Attributes{"name": "jobs", "singleActiveConsumer": true}))
	Start(r)
	r.Publish("jobs", Numbers(0, 10)...)
	Accept(DialAs(t, r.Clients, "hung-worker").Session().Receiver("jobs").Fetch("0"))
	DialAs(t, r.Clients, "standby-worker").Session().Receiver("jobs").Grant(100)
	awaitTool(r, "qdstat --why jobs", `^jobs: Consumer hung-worker .* is the active consumer .* backlog is 9 messages.*\nNext: qdmanage .* adminStatus=deleted`)
	awaitTool(r, "qdstat --doctor", `warn +Address jobs: Consumer hung-worker .* is the active consumer`)
}

func TestToolsNameAWildcardSubscriber(t *testing.T) {
	t.Parallel()
	r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events"}))
	Start(r)
	r.Connect(t).Receiver("events.>").Grant(10)
	awaitTool(r, "qdstat --why events.>", `^events\.>: Subscribers of .* the wildcards are \* and #`)
	awaitTool(r, "qdstat --doctor", `warn +Address events\.>: Subscribers of`)
}

func TestWhyNamesTheSubscriptionsOfOtherAddresses(t *testing.T) {
	t.Parallel()
	r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxCount": 2}), Section("topic", Attributes{"name": "news", "maxCount": 2}),
		Section("subscription", Attributes{"topic": "news", "name": "billing"}))
	Start(r)
	s := DialAs(t, r.Clients, "audit").Session()
	s.Receiver("events.*", DurableSubscriber("all")).Suspend()
	s.Sender(Named, "events.eu").Put(Numbered(2)...)
	s.Sender(Named, "news").Put(Numbered(2)...)
	awaitTool(r, "qdstat --why events.eu", `^events\.eu: The subscription all of client audit `)
	awaitTool(r, "qdstat --why news", `^news: The subscription news::billing `)
	awaitTool(r, "qdstat --why news::billing", `^news::billing: The subscription news::billing `)
}

func TestWhyNamesAShardInMemory(t *testing.T) {
	t.Parallel()
	first := Interior(t, "A", StoreSection(t), QueueSection("orders"))
	second := Interior(t, "B", MemoryQueueSection("orders")).Join(first)
	Start(first, second)
	awaitTool(first, "qdstat --why orders", `^orders: The queue orders is durable at router A, but its shard at router B is in memory`)
}

func TestToolsNameAClusterWithoutARouterNetwork(t *testing.T) {
	t.Parallel()
	c := &Cluster{T: t}
	for _, id := range []string{"A", "B", "C"} {
		c.Members = append(c.Members, Interior(t, id, QueueSection("orders")))
	}
	FormCluster(c.Members, Attributes{"electionTimeout": 2000})
	Start(c.Members...)
	leader := c.AwaitLeader()
	follower := c.Followers(leader)[0]
	cause := "Router " + follower.ID + " has no route to router " + leader.ID + ", the leader of the cluster .* no working inter-router connection"
	awaitTool(follower, "qdstat --why orders", "^orders: "+cause)
	if out := awaitTool(follower, "qdstat --doctor", "^FAIL +"+cause); strings.Contains(out, "forget") {
		t.Errorf("a healthy cluster should not be forgotten:\n%s", out)
	}
}

// The reports of clients have no rows for the links between a router and its queues, whether or not those have a waypoint.
func TestReportsListOnlyClients(t *testing.T) {
	t.Parallel()
	exchange := Section("exchange", Attributes{"name": "x", "address": "x"}) + Section("binding", Attributes{"exchangeName": "x", "nextHopAddress": "bound"})
	host := Edge(t, "E", QueueSection("orders"), QueueSection("bound"), exchange)
	access := Interior(t, "A")
	Start(access, host.Join(access))
	access.AwaitOnline(host)
	DialAs(t, access.Clients, "worker").Session().Receiver("bound").Grant(10)
	access.Connect(t).Sender(Named, "orders").Put(Text("1"))
	host.Agent(t).Await("queue", "bound", Attributes{"consumerCount": 1})
	awaitTool(host, "qdstat --autolinks", `bound .* \d{1,9} +active`) // a derived link has a longer identity
	for _, command := range []string{"qdstat --clients", "qdstat --top"} {
		if out := awaitTool(host, command, "(?i)client"); strings.Contains(out, "in-process") {
			t.Errorf("%s lists the router's own links:\n%s", command, out)
		}
	}
	awaitTool(access, "qdstat --why bound", "^bound: no messages are waiting")
}
