package server

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// certificateFor issues a certificate for a name, restricted to the uses given.
func certificateFor(t *testing.T, ca testca.Pair, name string, uses ...x509.ExtKeyUsage) *testca.Pair {
	p := ca.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: name}, ExtKeyUsage: uses})
	return &p
}

// startMember starts a router that is a member of cluster c1. Without a certificate it does not use TLS.
func startMember(t *testing.T, id string, ca testca.Pair, own *testca.Pair, members ...string) *testServer {
	t.Helper()
	dir := t.TempDir()
	conf := section("router", "id: "+id) + section("broker", "name: b1", "dataDir: "+t.TempDir())
	attrs := []string{"name: c1", "members: " + strings.Join(members, ",")}
	if own != nil {
		caFile, _ := ca.Write(t, dir, "ca")
		certFile, keyFile := own.Write(t, dir, "member")
		conf += section("sslProfile", "name: p", "caCertFile: "+caFile, "certFile: "+certFile, "privateKeyFile: "+keyFile)
		attrs = append(attrs, "sslProfile: p")
	}
	return start(t, conf+section("brokerCluster", attrs...))
}

func (r *testServer) memberBecomes(state, reason string) {
	r.t.Helper()
	var s cluster.Status
	defer func() {
		if r.t.Failed() {
			r.t.Logf("member %s is %s: %s", s.Member, s.State, s.Why)
		}
	}()
	eventually(r.t, state+" "+reason, func() bool {
		s = r.Cluster("b1").Status()
		return s.State == state && strings.Contains(s.Why, reason)
	})
}

func TestApplicationCertificateCannotActAsAMember(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	ca, address := testca.New(t, "CA"), fmt.Sprint("127.0.0.1:", freeport.Get(t))
	r := startMember(t, "A", ca, certificateFor(t, ca, "127.0.0.1"), "A="+address)
	r.memberBecomes(cluster.Active, "")
	ask := func(who *testca.Pair, member, want string) string {
		nc, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		nc.SetDeadline(time.Now().Add(testTimeout))
		tc := tlsClient(t, nc, who)
		fmt.Fprintf(tc, `{"Name":"c1","Member":%q,"Want":%q,"Address":%q}`+"\n", member, want, address)
		answer, _ := io.ReadAll(tc)
		return string(answer)
	}
	for name, application := range map[string]*testca.Pair{
		"client only":                     certificateFor(t, ca, "application", x509.ExtKeyUsageClientAuth),
		"unrestricted":                    certificateFor(t, ca, "application"),
		"client only, on a member's host": certificateFor(t, ca, "127.0.0.1", x509.ExtKeyUsageClientAuth),
	} {
		for member, refusal := range map[string]string{"A": "does not accept the caller's certificate", "X": "does not know a member"} {
			for _, want := range []string{"status", "log", "join", "vote", "remove", "add", "anew", "transfer", "stop", "stop-all"} {
				if got := ask(application, member, want); !strings.Contains(got, refusal) || strings.Contains(got, "Status") {
					t.Errorf("%s certificate, %s as %s: got %s, want %q", name, want, member, got, refusal)
				}
			}
		}
	}
	if got := ask(certificateFor(t, ca, "127.0.0.1"), "X", "stop"); !strings.Contains(got, "does not know a member") {
		t.Errorf("stop with a member's certificate and an unknown id: got %s", got)
	}
	if s := r.Cluster("b1").Status(); s.State != cluster.Active || len(s.Members) != 1 {
		t.Errorf("the member is %s, and the members are %v", s.State, s.Members)
	}
	r.awaitLog("claims to be member A")
}

// A router that the members do not list joins by itself only if it has a member's certificate. Otherwise an operator admits it.
func TestUnlistedRouterJoins(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	ca := testca.New(t, "CA")
	shared := certificateFor(t, ca, "127.0.0.1", x509.ExtKeyUsageClientAuth) // members never needed the use serverAuth
	addressOfB := fmt.Sprint("127.0.0.2:", freeport.Get(t))
	a, b, c := fmt.Sprint("A=127.0.0.1:", freeport.Get(t)), "B="+addressOfB, fmt.Sprint("C=127.0.0.1:", freeport.Get(t))
	first := startMember(t, "A", ca, shared, a)
	first.memberBecomes(cluster.Active, "")
	second := startMember(t, "B", ca, certificateFor(t, ca, "127.0.0.2"), a, b)
	second.memberBecomes(cluster.Starting, "qdcluster --add")
	eventually(t, "B added", func() bool {
		first.Cluster("b1").As("alice").Add("B", addressOfB) // it can time out on a busy machine
		return second.Cluster("b1").Status().Logged
	})
	first.awaitLog(`adding member B at ` + addressOfB + ` without a vote, requested by user "alice" at member "B" from 127.`)
	eventually(t, "B in sync", func() bool { s := second.Cluster("b1").Status(); return s.InSync() })

	third := startMember(t, "C", ca, shared, a, b, c)
	eventually(t, "C in sync", func() bool { s := third.Cluster("b1").Status(); return s.InSync() })
	eventually(t, "A the leader and B removed", func() bool {
		m := first.Cluster("b1")
		return m.Transfer("A") == nil && (len(m.Status().Members) == 2 || m.As("bob").Remove("B") == nil)
	})
	first.awaitLog(`removing member B, requested by user "bob" at member "A"`)
	second.memberBecomes(cluster.Removed, "qdcluster --add")
}

func TestTLSFailureBetweenMembersIsNamed(t *testing.T) {
	t.Parallel()
	ca, foreign := testca.New(t, "CA"), testca.New(t, "another CA")
	for _, tt := range []struct {
		name     string
		ofB      *testca.Pair
		atA, atB string
	}{
		{"wrong host", certificateFor(t, ca, "elsewhere"), `TLS failure: certificate verify failed: certificate is for "elsewhere", not "127.0.0.1"`, "does not accept the caller's certificate"},
		{"foreign CA", certificateFor(t, foreign, "127.0.0.1"), "TLS failure: certificate verify failed: x509: certificate signed by unknown authority", "TLS failure: the peer rejected"},
		{"no sslProfile", nil, "TLS failure: the peer does not use TLS", "the peer requires TLS"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			members := fmt.Sprintf("A=127.0.0.1:%d,B=127.0.0.1:%d", freeport.Get(t), freeport.Get(t))
			a, b := startMember(t, "A", ca, certificateFor(t, ca, "127.0.0.1"), members), startMember(t, "B", ca, tt.ofB, members)
			a.memberBecomes(cluster.Starting, tt.atA)
			b.memberBecomes(cluster.Starting, tt.atB)
			a.awaitLog("cannot connect to member B: " + tt.atA)
		})
	}
}
