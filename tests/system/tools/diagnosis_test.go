package tools

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/smalldisk"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// waitFirstLine waits until the first line of a qdstat command contains each of the phrases, which are separated by "…".
func waitFirstLine(n *testnet.Network, id, phrases string, args ...string) (out string) {
	n.T.Helper()
	rig.Eventually(n.T, testnet.Patience, func() bool {
		if out != "" {
			time.Sleep(200 * time.Millisecond) // each attempt starts a process
		}
		out, _ = n.RunQdstat(id, args...)
		first, _, _ := strings.Cut(out, "\n")
		return hasAll(first, strings.Split(phrases, "…"))
	}, func() string {
		return fmt.Sprintf("qdstat %s prints\n%s\nwant %q in the first line", args, out, phrases)
	})
	return out
}

// A faultScene is a network in which a test provokes one fault on the address "q".
type faultScene struct{ *testnet.Network }

func (s faultScene) session(router, container string) (*amqp.Session, context.Context) {
	session, _ := rig.Dial(s.T, s.URL(router), &amqp.ConnOptions{ContainerID: container})
	return session, s.T.Context()
}

// send sends count messages from router A without waiting for credit or outcomes. edit, if not nil, changes each message.
func (s faultScene) send(address string, count int, edit func(*amqp.Message)) {
	session, ctx := s.session("A", "shop")
	sender, err := session.NewSender(ctx, address, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	go func() {
		for range count {
			m := rig.DurableMessage("x")
			if edit != nil {
				edit(m)
			}
			if _, err := sender.SendWithReceipt(ctx, m, nil); err != nil {
				return
			}
		}
	}()
}

// A settlement is what a consumer does with each message.
type settlement func(r *amqp.Receiver, ctx context.Context, m *amqp.Message) error

func rejectMessage(r *amqp.Receiver, ctx context.Context, m *amqp.Message) error {
	return r.RejectMessage(ctx, m, nil)
}

func failMessage(r *amqp.Receiver, ctx context.Context, m *amqp.Message) error {
	return r.ModifyMessage(ctx, m, &amqp.ModifyMessageOptions{DeliveryFailed: true})
}

// consume attaches the consumer "worker" at a router. If settle is nil, it never settles a message.
func (s faultScene) consume(router, address string, o amqp.ReceiverOptions, settle settlement) {
	session, ctx := s.session(router, "worker")
	r, err := session.NewReceiver(ctx, address, &o)
	if err != nil {
		s.T.Fatal(err)
	}
	go func() {
		for settle != nil {
			if m, err := r.Receive(ctx, nil); err != nil || settle(r, ctx, m) != nil {
				return
			}
		}
	}()
}

// waitQueueKnown waits until router A has heard of the queue "q" at router B.
func (s faultScene) waitQueueKnown() {
	rig.Eventually(s.T, testnet.Patience, func() bool {
		return slices.ContainsFunc(s.Query("A", "knownBroker", "router", "online", "nameCount"), func(row map[string]any) bool {
			return row["router"] == "B" && row["online"] == true && fmt.Sprint(row["nameCount"]) != "0"
		})
	}, func() string { return "router A knows no names of router B" })
}

// A faultCase is a fault, and the phrases that the first lines of "--why q" and "--doctor" must contain at router A.
type faultCase struct {
	name     string
	atA, atB string // configuration
	cluster  bool   // the routers A, B and C are a cluster with the queue "q"
	provoke  func(s faultScene)
	why      string
	doctor   string // "" if the state is normal, and --doctor must exit with status 0
}

func queueSection(attributes ...string) string {
	return testnet.ConfSection("queue", append([]string{"name: q"}, attributes...)...)
}

// sendAndConsume returns a fault in which the consumer at router B settles 20 messages in the given way.
func sendAndConsume(o amqp.ReceiverOptions, settle settlement) func(faultScene) {
	return func(s faultScene) {
		s.consume("B", "q", o, settle)
		if len(s.Query("B", "queue", "name")) > 0 {
			s.waitQueueKnown()
		} else {
			s.WaitAddress("A", "q", 0, 1)
		}
		s.send("q", 20, nil)
	}
}

// sendOnly returns a fault in which 20 messages are sent to a queue at router B that has no consumer.
func sendOnly(edit func(*amqp.Message)) func(faultScene) {
	return func(s faultScene) {
		s.waitQueueKnown()
		s.send("q", 20, edit)
	}
}

var (
	acceptMessage = (*amqp.Receiver).AcceptMessage
	withCredit    = amqp.ReceiverOptions{Credit: 10}
	withoutCredit = amqp.ReceiverOptions{Credit: -1}
	redOnly       = amqp.ReceiverOptions{Credit: 10, Filters: []amqp.LinkFilter{amqp.NewSelectorFilter("colour = 'red'")}}
)

var routingFaults = []faultCase{
	{name: "consumer grants no credit", provoke: sendAndConsume(withoutCredit, nil),
		why: "Consumer worker…no credit…router B", doctor: "FAIL…Consumer worker…no credit"},
	{name: "consumer rejects everything", provoke: sendAndConsume(withCredit, rejectMessage),
		why: "Consumer worker…rejected 20 of 20", doctor: "FAIL…Consumer worker…rejected 20 of 20"},
	{name: "connector aimed at a client port", provoke: func(s faultScene) {
		other := rig.StartText(s.T, testnet.ConfSection("router", "mode: interior", "id: C")+rig.ListenerSection("clients", "normal")+
			testnet.ConfSection("connector", "host: 127.0.0.1", "role: inter-router", "port: "+portOf(s.Nodes["B"].AddrOf("clients"))))
		s.Nodes["C"] = &testnet.Node{Addrs: map[string]string{"clients": other.Addr(s.T)}}
		s.consume("C", "q", withCredit, acceptMessage)
		s.send("q", 1, nil)
		waitFirstLine(s.Network, "C", "No sender…router C has a connector to the wrong listener of router B", "--why", "q")
		waitFirstLine(s.Network, "C", "FAIL…Router C has a connector to the wrong listener of router B", "--doctor")
	}, why: "The network may be split: router C has a connector to the wrong listener of router B…role normal…No receiver", doctor: "FAIL…Router C has a connector to the wrong listener"},
	{name: "name in another case", provoke: func(s faultScene) {
		s.consume("B", "Q", withCredit, acceptMessage)
		s.send("q", 1, nil)
	}, why: "No receiver…Did you mean Q, which has a receiver?", doctor: "FAIL…Did you mean Q"},
	{name: "name with a broker's prefix", provoke: func(s faultScene) {
		s.consume("B", "/queues/q", withCredit, acceptMessage)
		s.send("q", 1, nil)
		waitFirstLine(s.Network, "A", "No sender…Did you mean q, which has a sender?", "--why", "/queues/q")
	}, why: "No receiver…Did you mean queues/q", doctor: "FAIL…Did you mean queues/q"},
	{name: "waypoint on one router only",
		atB: testnet.ConfSection("address", "prefix: q", "waypoint: yes") + testnet.ConfSection("broker", "name: b1") + queueSection("waypoint: no") +
			testnet.ConfSection("autoLink", "address: q", "direction: out", "containerId: b1") + testnet.ConfSection("autoLink", "address: q", "direction: in", "containerId: b1"),
		provoke: func(s faultScene) { s.consume("A", "q", withCredit, acceptMessage) },
		why:     "Routers disagree about q…waypoint…router A has no address section…worker", doctor: "FAIL…Routers disagree about q…router A has no"},
	{name: "multicast on one router only", atA: testnet.ConfSection("address", "prefix: q", "distribution: multicast"),
		provoke: sendAndConsume(withCredit, acceptMessage), why: "delivery is not blocked"},
	{name: "multicast and balanced sections",
		atA: testnet.ConfSection("address", "prefix: q", "distribution: multicast"), atB: testnet.ConfSection("address", "prefix: q", "distribution: balanced"),
		provoke: func(s faultScene) {
			waitFirstLine(s.Network, "A", "warn…Routers disagree about q…multicast at router A", "--doctor")
			sendAndConsume(withCredit, acceptMessage)(s)
		}, why: "multicast at router A but balanced at router B", doctor: "FAIL…multicast at router A but balanced at router B"},
}

var queueFaults = []faultCase{
	{name: "queue pauses its senders", atB: queueSection("maxCount: 10"), provoke: sendOnly(nil),
		why: "The queue q is full…paused…maxCount 10…no consumer", doctor: "FAIL…The queue q is full…maxCount 10"},
	{name: "queue at its size limit", atB: queueSection("maxSize: 1000", "flowStopSize: 0"),
		provoke: sendOnly(func(m *amqp.Message) { m.Value = strings.Repeat("x", 200) }),
		why:     "The queue q is full…maxSize 1000…has refused", doctor: "FAIL…The queue q is full…maxSize 1000"},
	{name: "queue's consumer rejects everything", atB: queueSection(), provoke: sendAndConsume(withCredit, rejectMessage),
		why: "20 of the 20…rejected by consumer worker…moved to q.dead", doctor: "FAIL…rejected by consumer worker"},
	{name: "all messages expire", atB: queueSection(), provoke: sendOnly(func(m *amqp.Message) { m.Header.TTL = time.Millisecond }),
		why: "20 of the 20…expired", doctor: "FAIL…20 of the 20…expired"},
	{name: "queue has no consumer", atB: queueSection(), provoke: sendOnly(nil), why: "The queue q has no consumer; it holds 20 messages"},
	{name: "queue's consumer grants no credit", atB: queueSection(), provoke: sendAndConsume(withoutCredit, nil), why: "Consumer worker…granted no credit…20 messages"},
	{name: "queue's consumer does not settle", atB: queueSection(), provoke: sendAndConsume(withCredit, nil), why: "Consumer worker…has not settled 10 messages"},
	{name: "selector matches nothing", atB: queueSection(), provoke: sendAndConsume(redOnly, acceptMessage), why: "holds 20 messages…no selector matches"},
	{name: "consumer releases everything", atB: queueSection(), provoke: sendAndConsume(withCredit, func(r *amqp.Receiver, ctx context.Context, m *amqp.Message) error {
		time.Sleep(5 * time.Millisecond) // limits the load of the loop
		return r.ReleaseMessage(ctx, m)
	}), why: "release its messages and accept none", doctor: "FAIL…release its messages and accept none"},
	{name: "delivery limit", atB: queueSection("maxDeliveryAttempts: 2", "deadLetterAddress: dead") + testnet.ConfSection("queue", "name: dead"),
		provoke: sendAndConsume(withCredit, failMessage),
		why:     "failed too often (maxDeliveryAttempts 2)…moved to dead", doctor: "FAIL…failed too often"},
	{name: "dead-letter queue is missing", atB: queueSection("deadLetterAddress: daed"), provoke: func(s faultScene) {
		waitFirstLine(s.Network, "A", "warn…cannot discard messages…daed is not a queue", "--doctor")
		sendAndConsume(withCredit, rejectMessage)(s)
	}, why: "Dead letters…wait…there is no queue…daed", doctor: "FAIL…there is no queue…daed"},
	{name: "dead-letter queue is full", atB: queueSection("deadLetterAddress: z") + testnet.ConfSection("queue", "name: z", "maxCount: 2"),
		provoke: sendAndConsume(withCredit, rejectMessage),
		why:     "Dead letters…wait…is full (maxCount: 2", doctor: "FAIL…Dead letters…wait"},
	{name: "ring drops messages", atB: queueSection("maxCount: 5", "limitPolicy: ring"), provoke: sendOnly(nil), why: "15 of the 15…dropped to make space"},
	{name: "all messages have one id", atB: queueSection("duplicateWindow: 100"),
		provoke: sendOnly(func(m *amqp.Message) { m.Properties = &amqp.MessageProperties{MessageID: "1"} }),
		why:     "discarded 19 of 20 messages as duplicates", doctor: "FAIL…as duplicates"},
	{name: "queue is not routed", atB: queueSection("waypoint: no"), provoke: func(s faultScene) { s.send("q", 1, nil) },
		why: "waypoint: no…do not reach it", doctor: "FAIL…waypoint: no"},
	{name: "queue's router has stopped", atB: queueSection(), provoke: func(s faultScene) {
		waitFirstLine(s.Network, "A", "delivery is not blocked", "--why", "q")
		s.Stop("B")
	}, why: "q: Router B is unreachable", doctor: "FAIL…Router B is unreachable"},
	{name: "only a replica is left",
		atA: testnet.ConfSection("broker", "name: here") + testnet.ConfSection("replicationBridge", "name: from-b", "source: events"),
		atB: testnet.ConfSection("broker", "name: there") + testnet.ConfSection("replicationSource", "name: events", "bridgeRouter: A") + queueSection("generateQueueEvents: 2"),
		provoke: func(s faultScene) {
			waitFirstLine(s.Network, "A", "ok", "--doctor")
			rig.Eventually(s.T, testnet.Patience, func() bool { return len(s.Query("A", "queue", "name")) > 0 }, func() string { return "A has no replica" })
			waitFirstLine(s.Network, "A", "delivery is not blocked", "--why", "q")
			s.Stop("B")
		}, why: "is a replica…promoted", doctor: "FAIL…Router B is unreachable"},
}

// otherThanA returns a follower of the cluster that is not at router A.
func (s faultScene) otherThanA() string {
	if testnet.WaitMembers(s.T, s.Nodes["A"].AddrOf("clients"), 3) == "B" {
		return "C"
	}
	return "B"
}

var clusterFaults = []faultCase{
	{name: "healthy cluster", cluster: true, provoke: func(s faultScene) {
		var out string
		rig.Eventually(s.T, testnet.Patience, func() bool {
			follower, leader := s.otherThanA(), s.WaitLeader("A", "B", "C")
			out, _ = s.RunQdstat(follower, "--queues")
			return regexp.MustCompile(`\n +q +b1 .* ` + leader + ` +disk *\n`).MatchString(out)
		}, func() string { return "--queues on a follower does not list the leader's queue:\n" + out })
	}, why: "delivery is not blocked"},
	{name: "stopped follower", cluster: true, provoke: func(s faultScene) {
		member := s.otherThanA()
		if out, err := exec.Command(rig.Program("qdcluster"), s.Nodes["A"].AddrOf("clients"), "-f", "-s", member).CombinedOutput(); err != nil {
			s.T.Fatalf("%v: %s", err, out)
		}
	}, why: "delivery is not blocked", doctor: "FAIL…of the cluster c1 is STOPPED"},
	{name: "cluster without a majority", cluster: true, provoke: func(s faultScene) {
		s.otherThanA()
		s.Stop("B")
		s.Stop("C")
	}, why: "The cluster c1 has no leader…no majority…start the stopped members…--recover, which can lose accepted messages",
		doctor: "FAIL…The cluster c1 has no leader…no majority…start the stopped members…--recover, which can lose accepted messages"},
}

// run provokes the fault in a network of its own, so that it is the only one.
func (c faultCase) run(t *testing.T) {
	topology, conf := "A-B", map[string]string{"A": c.atA, "B": c.atB}
	if c.cluster {
		topology, conf = "A-B B-C C-A", testnet.ClusterSections(t)
	}
	s := faultScene{testnet.New(t, topology, testnet.Options{PerRouter: conf})}
	c.provoke(s)
	if out := waitFirstLine(s.Network, "A", c.why, "--why", "q"); strings.Contains(out, "adminStatus=deleted") && !strings.Contains(c.why, "Consumer worker") {
		t.Errorf("--why advises closing a connection that is not the cause:\n%s", out)
	}
	if c.doctor == "" {
		s.WaitHealthy("A")
	} else if out := waitFirstLine(s.Network, "A", c.doctor, "--doctor"); hasAll(out, []string{"disagree", "treat each configured address alike"}) {
		t.Errorf("--doctor contradicts itself:\n%s", out)
	}
}

// The first line of --why names the cause of each fault, and so does that of --doctor unless the state is a normal one.
func TestFirstLineNamesTheCause(t *testing.T) {
	t.Parallel()
	// The cases mostly wait, so more of them run at once than -parallel allows on a small machine.
	var cases sync.WaitGroup
	slots := make(chan struct{}, 8)
	for _, c := range slices.Concat(clusterFaults, routingFaults, queueFaults, topicFaults) {
		slots <- struct{}{}
		cases.Go(func() {
			defer func() { <-slots }()
			t.Run(c.name, c.run)
		})
	}
	cases.Wait()
}

// A cluster's follower passes an operation on a queue, topic or subscription to the leader.
func TestQdmanageAtAFollower(t *testing.T) {
	t.Parallel()
	s := faultScene{testnet.New(t, "A-B B-C C-A", testnet.Options{PerRouter: testnet.ClusterSections(t)})}
	for args, want := range map[string]string{
		"replay --name q": `"replayed": 0`, "browse --name q": "", "purge --identity b1/q": `"purged": 0`, "move --name q to=once": `"moved": 0`,
		"resume-flow --name q": "", "read --type queue --name q": `"msgDepth": 0`, "create --type queue --name new": `"durable": true`,
		"update --type queue --name q maxCount=5": `"maxCount": 5`, "query --type queue": `"name": "once"`,
		"delete --type topic --name t": "There is no topic", "delete --type subscription --name s": "There is no subscription",
	} {
		var out []byte
		rig.Eventually(t, testnet.Patience, func() bool { // the leader may change meanwhile
			var err error
			out, err = exec.Command(rig.Program("qdmanage"), append([]string{"-b", s.Nodes[s.otherThanA()].AddrOf("clients")}, strings.Fields(args)...)...).CombinedOutput()
			return strings.Contains(string(out), want) && (err != nil) == strings.HasPrefix(want, "There is no") && !strings.Contains(string(out), " are at ")
		}, func() string { return fmt.Sprintf("qdmanage %s at a follower prints\n%s\nwant %q", args, out, want) })
	}
}

func TestFirstLineNamesAFullDisk(t *testing.T) {
	t.Parallel()
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 512<<20)
	faultCase{atB: testnet.ConfSection("broker", "name: b1", "dataDir: "+disk.Dir+"/data") + queueSection(), provoke: func(s faultScene) {
		s.WaitHealthy("A")
		if out, err := exec.Command("mount", "-o", "remount,size=24m", disk.Dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		sendOnly(nil)(s)
	}, why: "The disk of broker b1 is full", doctor: "FAIL…Broker b1 of router B is full"}.run(t)
}

// --doctor passes no check for which there is nothing to examine.
func TestDoctorOmitsWhatIsNotConfigured(t *testing.T) {
	t.Parallel()
	out := rig.Start(t, rig.Config{}).Qdstat(t, "--doctor")
	for _, word := range []string{"cluster", "site", "certificate", "broker", "connector", "edge", "dead-letter", "sections"} {
		if strings.Contains(out, word) {
			t.Errorf("--doctor mentions %q:\n%s", word, out)
		}
	}
}

// A user who may not change anything cannot reach other routers' agents. That is no fault of the network, and the refusals that the
// attempt causes are none either.
func TestDoctorForAReadOnlyUser(t *testing.T) {
	t.Parallel()
	readOnly := testnet.ConfSection("policy", "enableVhostPolicy: yes") + testnet.ConfSection("vhost", "hostname: $default", "allowUnknownUser: yes", "groups: {",
		`"$default": {"remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true, "allowManagementChanges": false}`, "}")
	s := faultScene{testnet.New(t, "A-B E>B", testnet.Options{PerRouter: map[string]string{"A": readOnly, "E": readOnly}})}
	for _, id := range []string{"A", "A", "E"} {
		if out, status := s.RunQdstat(id, "--doctor"); status != 0 || !strings.HasPrefix(out, "unknown Router B was not checked") {
			t.Errorf("--doctor at %s exits with %d:\n%s", id, status, out)
		}
	}
	s.WaitHealthy("B")
	sendAndConsume(withCredit, acceptMessage)(s)
	waitFirstLine(s.Network, "A", "delivery is not blocked", "--why", "q")
}
