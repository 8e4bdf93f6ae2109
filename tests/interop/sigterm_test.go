//go:build interop

package interop

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// roaming is applications that know all members of a cluster. Each library's process has these commands:
//
//	roaming-start NAME MODE QUEUE URLS USER PASSWORD   starts a consumer, and a producer of up to 50 messages a second
//	roaming-stop                                       stops the producers
//	roaming-events                                     returns the new events, each as EVENT:NAME/NUMBER
//
// A producer's events are sent, undone (by a rollback) and last (presettled just before a disconnection, so it may not have left the client).
// A consumer's are got and marked (as redelivered). Transacted messages are also moved to another queue on their way.
type roaming struct {
	t         *testing.T
	kinds     []string
	processes map[string]*rig.Process
	sent      map[string]int            // by producer
	events    map[string]map[string]int // by message
}

// roamingKinds are each a library and a mode. The first needs transactions.
var roamingKinds = []string{"jms.transacted", "jms.persistent", "jms.nonpersistent", "proton.unsettled", "proton.presettled", "rhea.unsettled", "rhea.presettled"}

// startRoaming starts an application of each kind at each URL. Its queue is the prefix and the kind.
func startRoaming(t *testing.T, kinds, urls []string, prefix, user, password string) *roaming {
	r := &roaming{t: t, kinds: kinds, sent: map[string]int{}, events: map[string]map[string]int{},
		processes: map[string]*rig.Process{"jms": rig.StartJMS(t), "proton": rig.StartProton(t), "rhea": rig.StartNode(t, "workload.js")}}
	for _, kind := range kinds {
		library, mode, _ := strings.Cut(kind, ".")
		for i := range urls {
			name := fmt.Sprint(kind, "@", i)
			r.sent[name] = 0
			r.processes[library].Must(t, "roaming-start", name, mode, prefix+kind, strings.Join(slices.Concat(urls[i:], urls[:i]), ","), user, password)
		}
	}
	return r
}

// collect reads the events of a short time, and returns their number.
func (r *roaming) collect() (count int) {
	time.Sleep(500 * time.Millisecond)
	for _, p := range r.processes {
		for _, word := range strings.Fields(p.Must(r.t, "roaming-events"))[1:] {
			event, id, _ := strings.Cut(word, ":")
			if r.events[id] == nil {
				r.events[id] = map[string]int{}
			}
			r.events[id][event]++
			if producer, _, _ := strings.Cut(id, "/"); event == "sent" {
				r.sent[producer]++
			}
			count++
		}
	}
	return count
}

// advance waits until every producer has sent more, and returns those that have not.
func (r *roaming) advance() (stalled []string) {
	r.collect()
	before := maps.Clone(r.sent)
	for end := time.Now().Add(patience); len(before) > 0 && time.Now().Before(end); {
		r.collect()
		maps.DeleteFunc(before, func(name string, sent int) bool { return r.sent[name] >= sent+20 })
	}
	return slices.Sorted(maps.Keys(before))
}

// A tally counts messages by what has happened to them.
type tally struct{ sent, lost, lostLast, markedRepeats, unmarkedRepeats, falseCommits, errors int }

func (r *roaming) tally(kind string) (n tally) {
	for id, e := range r.events {
		if !strings.HasPrefix(id, kind) {
			continue
		}
		received := e["got"] + e["marked"]
		n.sent += e["sent"]
		n.errors += e["error"]
		switch {
		case received == 0 && e["last"] > 0:
			n.lostLast += e["sent"]
		case received == 0:
			n.lost += e["sent"]
		case strings.HasPrefix(id, roamingKinds[0]) && (e["undone"] > 0 || e["moved"] != 1 || received > 1):
			n.falseCommits++
		case e["got"] > 1:
			n.unmarkedRepeats++
		case received > 1:
			n.markedRepeats++
		}
	}
	return n
}

// finish stops the producers, waits for their messages, and logs the results.
func (r *roaming) finish() tally {
	for _, p := range r.processes {
		p.Must(r.t, "roaming-stop")
	}
	for quiet, end := 0, time.Now().Add(patience); (quiet < 2 || r.tally("").lost > 0) && time.Now().Before(end); quiet++ {
		count := r.collect()
		if count > 0 {
			quiet = -1
		}
	}
	for id, e := range r.events {
		if e["error"] > 0 {
			r.t.Log("error: ", id)
		}
	}
	for _, kind := range r.kinds {
		r.t.Logf("%-18s %+v", kind, r.tally(kind))
	}
	return r.tally("")
}

// CFG A28a: the cluster of the production guide is restarted member by member, with its applications attached to the members.
func TestRollingRestartBySIGTERM(t *testing.T) {
	d := newDeployment(t, "127.0.0.1")
	page, _, _ := strings.Cut(d.withFreePorts(rig.ReadFile(t, "docs/deploy/production.md")), "## Start and check")
	queues := section("queue", "name: orders."+roamingKinds[0]+".moved")
	for _, kind := range roamingKinds {
		queues += section("queue", "name: orders."+kind)
	}
	d.follow(strings.Replace(page, "queue { name: orders }\n", queues, 1))
	var urls []string
	var members [3]*rig.Router
	start := func(i int) {
		members[i] = rig.Run(t, d.command(context.Background(), fmt.Sprintf("exec qdrouterd -c node%d.conf", i+1)))
	}
	awaitReady := func(i int) {
		d.await("^200", func() string { return d.browser()("GET", fmt.Sprintf("http://127.0.0.%d:8080/readyz", i+1), "") })
	}
	for i := range members {
		start(i)
		urls = append(urls, fmt.Sprintf("amqps://127.0.0.%d:%s", i+1, d.ports["5671"]))
	}
	for i := range members {
		awaitReady(i)
	}
	r := startRoaming(t, roamingKinds, urls, "orders.", "app", d.read("app.password"))
	advance := func() {
		stalled := r.advance()
		if len(stalled) > 0 {
			t.Errorf("these producers do not advance: %v", stalled)
		}
	}
	advance()
	for i, member := range members {
		began := time.Now()
		member.Terminate(t)
		t.Logf("node%d has stopped in %v", i+1, time.Since(began).Round(time.Millisecond))
		start(i)
		awaitReady(i)
		advance()
	}
	got := r.finish()
	if got.lost+got.unmarkedRepeats+got.falseCommits+got.errors > 0 {
		t.Errorf("got %+v, want no loss, unmarked repeat, false result of a commit or error", got)
	}
}

// The same measurement with RabbitMQ 4 and quorum queues, which has no transactions. It only logs the results.
func TestRollingRestartOfRabbitMQ(t *testing.T) {
	if os.Getenv("QDROUTER_FULL") == "" {
		t.Skip("set QDROUTER_FULL=1 to run this comparison")
	}
	members := rig.StartRabbit4Cluster(t, roamingKinds[1:]...)
	var urls []string
	for _, member := range members {
		urls = append(urls, "amqp://"+member.Addr())
	}
	r := startRoaming(t, roamingKinds[1:], urls, "/queues/", rig.RabbitUser, rig.RabbitPassword)
	t.Log("stalled producers: ", r.advance())
	for _, member := range members {
		member.Stop(t)
		member.Start(t)
		t.Log("stalled producers: ", r.advance())
	}
	r.finish()
}
