package tools

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// In a network of three routers and a broker, the first line of --why says why messages to an address do not arrive, and names the
// responsible party. --doctor has a line for each fault that is not specific to one address.
func TestTwelveFaults(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	users := filepath.Join(dir, "users")
	if err := os.WriteFile(users, []byte("alice:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	testca.New(t, "CA").Issue(t, x509.Certificate{NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(-24 * time.Hour)}).Write(t, dir, "old")
	b, conf := testnet.BrokerWithRoutes(t, "orders")
	for _, queue := range []string{"orders", "missing"} {
		conf += fmt.Sprintf("address {\n    prefix: %s\n    waypoint: yes\n}\nautoLink {\n    address: %[1]s\n    direction: out\n    connection: broker\n}\n", queue)
	}
	n := testnet.New(t, "A-B B-C E>B", testnet.Options{
		RouterAttrs: "    usersFile: " + users,
		PerRouter: map[string]string{
			"A": fmt.Sprintf("sslProfile {\n    name: old\n    certFile: %s/old.pem\n    privateKeyFile: %[1]s/old.key\n}\n", dir) +
				"listener {\n    name: guarded\n    host: 127.0.0.1\n    port: 0\n    authenticatePeer: yes\n}\n",
			"B": conf,
			"C": `policy {
    enableVhostPolicy: yes
}
vhost {
    hostname: $default
    groups: {
        "$default": {"users": "*", "remoteHosts": "*", "sources": "*", "targets": "$management", "allowDynamicSource": true}
    }
}
`,
		},
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	connect := func(url, name string) *amqp.Session {
		t.Helper()
		conn, err := amqp.Dial(ctx, url, &amqp.ConnOptions{ContainerID: name})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		session, err := conn.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return session
	}
	qdstat := func(args ...string) string {
		out, _ := exec.CommandContext(ctx, rig.Program("qdstat"), append([]string{"-b", n.Nodes["A"].AddrOf("clients")}, args...)...).CombinedOutput()
		return string(out)
	}
	// why waits until the first line about an address has all of the words.
	why := func(address string, words ...string) {
		t.Helper()
		var out string
		rig.Eventually(t, testnet.Patience, func() bool {
			out = qdstat("--why", address)
			first, _, _ := strings.Cut(out, "\n")
			return hasAll(first, words)
		}, func() string {
			return fmt.Sprintf("--why %s prints\n%s\nwant %q in the first line", address, out, words)
		})
		t.Logf("--why %s\n%s", address, out)
	}
	// doctor waits until a line about a fault has all of the words.
	doctor := func(words ...string) string {
		t.Helper()
		var out string
		rig.Eventually(t, testnet.Patience, func() bool {
			out = qdstat("--doctor")
			for line := range strings.Lines(out) {
				if (strings.HasPrefix(line, "FAIL") || words[0] == "warn") && hasAll(line, words) {
					return true
				}
			}
			return false
		}, func() string { return fmt.Sprintf("--doctor prints\n%s\nwant a line with %q", out, words) })
		return out
	}

	shop := connect(n.URL("A"), "shop")
	// send sends messages without waiting for their outcomes.
	send := func(address string, count int) {
		t.Helper()
		sender, err := shop.NewSender(ctx, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for range count {
				if _, err := sender.SendWithReceipt(ctx, testnet.TextMessage("x"), nil); err != nil {
					return
				}
			}
		}()
	}
	receive := func(url, name, address string, credit int32) {
		t.Helper()
		r, err := connect(url, name).NewReceiver(ctx, address, &amqp.ReceiverOptions{Credit: credit})
		if err != nil {
			t.Fatal(err)
		}
		_ = r // it never receives or settles
		if url != n.URL("E") {
			n.WaitRemoteEverywhere(address, "C")
		}
	}

	send("nobody", 1)
	why("nobody", "No receiver is attached to nobody")

	receive(n.URL("C"), "miser", "dry", -1)
	send("dry", 20)
	why("dry", "miser", "no credit", "router C")

	receive(n.URL("C"), "hoarder", "held", 10)
	send("held", 20)
	why("held", "hoarder", "has not settled 10 messages", "router C")

	at := n.Nodes["A"].AddrOf("clients")
	if out := qdstat("-b", "amqp://alice:secret@"+at, "--why", "held"); !strings.Contains(out, "\nNext: qdmanage -b "+at+" -r C update") {
		t.Errorf("the next command is not for this network, or has the password:\n%s", out)
	}

	receive(n.URL("E"), "farmer", "yard", 10)
	send("yard", 20)
	why("yard", "farmer", "has not settled 10 messages", "router E")

	road, err := connect(n.URL("E"), "driver").NewReceiver(ctx, "road", nil)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		if m, err := road.Receive(ctx, nil); err == nil {
			_ = road.AcceptMessage(ctx, m)
		}
	}()
	n.WaitRemoteEverywhere("road", "B")
	if out := qdstat("--trace", "road", "--send"); !hasAll(out, []string{"To router E", "1  A ", "2  B ", "3  E ", "was accepted after", "by driver at", "(router E)"}) {
		t.Errorf("--trace road --send prints\n%s", out)
	}
	if out := qdstat("--top", "--all-routers"); !hasAll(out, []string{"\nheld ", "C: hoarder at", "E: farmer at"}) {
		t.Errorf("--top --all-routers prints\n%s", out)
	}

	frozen := testnet.NewRelay(t, func() string { return n.Nodes["C"].AddrOf("clients") })
	receive("amqp://"+frozen.Addr, "frozen", "ice", 500)
	frozen.Stall()
	send("ice", 300)
	why("ice", "frozen", "has not settled", "router C")

	if _, err := connect(n.URL("C"), "intruder").NewSender(ctx, "secret", nil); err == nil {
		t.Error("the policy allowed a sender to secret")
	}
	why("secret", "intruder", "unauthorized-access")

	send("missing", 1)
	why("missing", "broker", "refused", "missing")

	send("orders", 1)
	b.Disconnect()
	why("orders", "broker", "not connected since", "refused")
	doctor("Router B", "broker", "refused")

	guarded := n.Nodes["A"].Addr("guarded").String()
	if _, err := amqp.Dial(ctx, "amqp://"+guarded, &amqp.ConnOptions{ContainerID: "guesser", SASLType: amqp.SASLTypePlain("alice", "wrong")}); err == nil {
		t.Error("a wrong password was accepted")
	}
	doctor("warn", "alice", "wrong password")
	doctor("certificate", "old.pem", "router A", "expired")

	if out, err := exec.CommandContext(ctx, rig.Program("qdmanage"), "-b", n.Nodes["B"].AddrOf("clients"), "create", "--type", "connector",
		"--name", "astray", "host=127.0.0.1", "port="+portOf(n.Nodes["A"].AddrOf("clients")), "role=inter-router").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	doctor("B", "the peer is a router", "role normal")

	n.Nodes["twin"] = &testnet.Node{ID: "A", Conf: strings.Replace(n.Nodes["C"].Conf, "id: C", "id: A", 1) + fmt.Sprintf(
		"connector {\n    name: twin\n    host: 127.0.0.1\n    port: %s\n    role: inter-router\n}\n", portOf(n.Nodes["C"].AddrOf("routers")))}
	n.Start("twin")
	doctor("Two routers have the id A")
	n.Stop("twin")

	n.Stop("C")
	out := doctor("Router C is unreachable")
	t.Logf("--doctor\n%s", out)

	for _, words := range [][]string{
		{" A ", "link refused", "B at", "role normal"}, {" A ", "connection refused", "alice", "wrong password"},
		{" B ", "connector failed", "refused"}, {" B ", "change by request", "create connector astray", "role=inter-router"},
		{" A ", "router lost", "C: no route"}, {" A ", "router reached", "C: through B"}, {"router id twice"},
	} {
		rig.Eventually(t, testnet.Patience, func() bool {
			out = qdstat("--events", "--all-routers")
			return slices.ContainsFunc(strings.Split(out, "\n"), func(line string) bool { return hasAll(line, words) })
		}, func() string { return fmt.Sprintf("--events prints\n%s\nwant a line with %q", out, words) })
	}
	t.Logf("--events\n%s", out)
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func hasAll(text string, words []string) bool {
	for _, w := range words {
		if !strings.Contains(text, w) {
			return false
		}
	}
	return true
}

// With a single fault that is not specific to one address, the first line of --doctor names its cause and the responsible party.
func TestDoctorBeginsWithTheFault(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/users", []byte("alice:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	testca.New(t, "CA").Issue(t, x509.Certificate{NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(-24 * time.Hour)}).Write(t, dir, "old")
	create := func(n *testnet.Network, args ...string) {
		n.Nodes["C"].Proc.Qdmanage(n.T, "", append([]string{"create", "--type"}, args...)...)
	}
	for _, fault := range []struct {
		name  string
		make  func(*testnet.Network)
		words []string
	}{
		{"wrong password", func(n *testnet.Network) {
			url := fmt.Sprint("amqp://127.0.0.1:", n.Nodes["C"].Proc.Port(n.T, "guarded"))
			if _, err := amqp.Dial(n.T.Context(), url, &amqp.ConnOptions{SASLType: amqp.SASLTypePlain("alice", "wrong")}); err == nil {
				n.T.Error("a wrong password was accepted")
			}
		}, []string{"alice", "wrong password", "router C"}},
		{"expired certificate", func(n *testnet.Network) {
			create(n, "sslProfile", "name=old", "certFile="+dir+"/old.pem", "privateKeyFile="+dir+"/old.key")
		}, []string{"old.pem", "router C", "expired"}},
		{"router killed", func(n *testnet.Network) { n.Stop("C") }, []string{"Router C is unreachable"}},
		{"edge router killed", func(n *testnet.Network) { n.Stop("E") }, []string{"Router B has lost edge router E"}},
		{"wrong port", func(n *testnet.Network) {
			create(n, "connector", "name=astray", "host=127.0.0.1", "port="+portOf(n.Nodes["A"].AddrOf("clients")), "role=inter-router")
		}, []string{" C ", "the peer is a router", "role normal"}},
		{"one id twice", func(n *testnet.Network) {
			rig.StartText(n.T, "router {\n    mode: interior\n    id: C\n}\n"+rig.ListenerSection("clients", "normal")+
				"connector {\n    host: 127.0.0.1\n    role: inter-router\n    port: "+portOf(n.Nodes["A"].AddrOf("routers"))+"\n}\n")
		}, []string{"Two routers have the id C"}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			_, conf := testnet.BrokerWithRoutes(t, "orders")
			n := testnet.New(t, "B-A C-B E>B", testnet.Options{Processes: true, RouterAttrs: "    usersFile: " + dir + "/users", PerRouter: map[string]string{
				"B": conf, "C": "listener {\n    name: guarded\n    host: 127.0.0.1\n    port: 0\n    authenticatePeer: yes\n}\n",
			}})
			begins := func(status int, words ...string) {
				t.Helper()
				var out []byte
				rig.Eventually(t, testnet.Patience, func() bool {
					cmd := exec.Command(rig.Program("qdstat"), "-b", n.Nodes["A"].AddrOf("clients"), "--doctor")
					out, _ = cmd.CombinedOutput()
					first, _, _ := strings.Cut(string(out), "\n")
					return hasAll(first, words) && cmd.ProcessState.ExitCode() == status
				}, func() string {
					return fmt.Sprintf("--doctor prints\n%s\nwant %q in the first line, and status %d", out, words, status)
				})
			}
			begins(0, "ok")
			fault.make(n)
			if fault.name == "wrong password" { // anybody can cause it
				begins(0, fault.words...)
			} else {
				begins(1, fault.words...)
			}
		})
	}
}
