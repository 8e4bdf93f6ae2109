package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/broker/cluster"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// Members trust only certificates from their CA, and router and cluster shut down cleanly.
func TestClusterOverTLS(t *testing.T) {
	t.Parallel()
	_, _, profile := tlsFiles(t)
	ids, ports, queues := []string{"A", "B", "C"}, map[string]int{}, map[string]int{}
	var members []string
	for _, id := range ids {
		ports[id], queues[id] = freeport.Get(t), freeport.Get(t)
		members = append(members, fmt.Sprintf("%s=localhost:%d", id, ports[id]))
	}
	routers := map[string]*testServer{}
	for _, id := range ids {
		routers[id] = start(t, section("router", "id: "+id)+profile+section("broker", "name: b1", "dataDir: "+t.TempDir())+
			section("brokerCluster", "name: c1", "sslProfile: p", "members: "+strings.Join(members, ","))+section("queue", "name: q")+waypointUser("q")+
			section("listener", "name: queues", "host: 127.0.0.1", fmt.Sprint("port: ", queues[id]), "role: broker")+
			section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS"))
	}
	leader := ""
	eventually(t, "a leader and two followers", func() bool {
		ready := 0
		for id, r := range routers {
			switch r.Cluster("b1").Status().State {
			case cluster.Active:
				leader = id
			case cluster.Ready:
				ready++
			}
		}
		return leader != "" && ready == 2
	})
	eventually(t, "the queue at the leader", func() bool { _, there := routers[leader].Broker("b1").Queue("q"); return there })

	for id, r := range routers {
		if id == leader {
			continue
		}
		eventually(t, "autolinks that are not reported as an outage, at "+id, func() bool { return len(r.autoLinks.List()) > 0 && len(r.outages()) == 0 })
		eventually(t, "where the queues are, at "+id, func() bool { // members tell each other once a second
			c, err := amqp.Dial(t.Context(), fmt.Sprintf("amqp://127.0.0.1:%d", queues[id]), &amqp.ConnOptions{HostName: "acme"})
			if err == nil {
				<-c.Done()
				err = c.Err()
			}
			var end *amqp.ConnError
			if !errors.As(err, &end) || end.RemoteErr == nil {
				return false
			}
			moved := end.RemoteErr
			return moved.Condition == "amqp:connection:redirect" && moved.Info["network-host"] == "localhost" && moved.Info["hostname"] == "acme" &&
				moved.Info["port"] == uint16(queues[leader]) && strings.Contains(moved.Description, "are at member "+leader)
		})
	}

	stranger := testca.New(t, "another").For(t, "localhost")
	nc, err := net.Dial("tcp", fmt.Sprintf("localhost:%d", ports["A"]))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(10 * time.Second))
	tc := tlsClient(t, nc, &stranger)
	fmt.Fprintln(tc, `{"Name":"c1","Member":"B","Want":"status"}`)
	if said, err := io.ReadAll(tc); err == nil || len(said) > 0 {
		t.Errorf("an unknown peer got the answer %q", said)
	}
}

// /readyz answers at every member, and fails at one that is not in sync with a majority.
func TestReadinessOfMembers(t *testing.T) {
	t.Parallel()
	members := fmt.Sprintf("members: A=127.0.0.1:%d,B=127.0.0.1:%d", freeport.Get(t), freeport.Get(t))
	member := func(id string) *testServer {
		return start(t, section("router", "id: "+id)+httpListener("web")+section("broker", "name: b1", "dataDir: "+t.TempDir())+
			section("brokerCluster", "name: c1", members))
	}
	c := browser(t, nil)
	answers := func(r *testServer, status int, text string) {
		t.Helper()
		eventually(t, fmt.Sprint("/readyz with ", status, " ", text), func() bool {
			got, body, _ := r.get(c, "web", "http", "/readyz")
			return got == status && strings.Contains(body, text)
		})
	}
	a := member("A")
	answers(a, 503, "member A of cluster c1 is STARTING: 1 of 2")
	b := member("B")
	answers(a, 200, "OK")
	answers(b, 200, "OK")
	b.shutDown()
	answers(a, 503, "member A of cluster c1 is STALLED")
}

// A member's store may lack messages that the cluster accepted, so it does not start standalone until an operator marks it clean.
func TestMemberIsNotStartedAlone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	alone := section("router", "id: A") + section("broker", "name: b1", "dataDir: "+dir)
	r := start(t, alone+section("queue", "name: q")+
		section("brokerCluster", "name: c1", "electionTimeout: 50", fmt.Sprint("members: A=127.0.0.1:", freeport.Get(t))))
	eventually(t, "the queue in the store", func() bool { return r.Cluster("b1").Status().Stored })
	r.shutDown()

	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	srv, err := New(parse(t, alone), Options{Logs: memoryLog(t)})
	if err == nil {
		err = srv.Run(ctx)
	}
	if !strings.Contains(fmt.Sprint(err), "--mark-clean "+dir) {
		t.Fatalf("the router ends with %v", err)
	}
	if _, err := cluster.MarkClean(dir); err != nil {
		t.Fatal(err)
	}
	if _, there := start(t, alone).Broker("b1").Queue("q"); !there {
		t.Error("the queue is gone")
	}
}
