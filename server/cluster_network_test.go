package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// A routedCluster writes the configurations of members that have a routerPort. Member N is at 127.0.0.N.
type routedCluster struct {
	t                *testing.T
	ca               testca.Pair
	port, routerPort int
	protocols        string
	withoutSubjects  bool // the certificates have only alternative names
}

func newRoutedCluster(t *testing.T) *routedCluster {
	return &routedCluster{t, testca.New(t, "CA"), freeport.Get(t), freeport.Get(t), "TLSv1.3", false}
}

func (c *routedCluster) member(n int) string { return fmt.Sprintf("N%d=127.0.0.%[1]d:%d", n, c.port) }

// conf returns the configuration of member n, which lists the members 1 to size.
func (c *routedCluster) conf(n, size int) string {
	dir := c.t.TempDir()
	caFile, _ := c.ca.Write(c.t, dir, "ca")
	own := *certificateFor(c.t, c.ca, fmt.Sprint("127.0.0.", n))
	if c.withoutSubjects {
		own = c.ca.Issue(c.t, x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, byte(n))}})
	}
	certFile, keyFile := own.Write(c.t, dir, "member")
	var members []string
	for i := range size {
		members = append(members, c.member(i+1))
	}
	return section("router", fmt.Sprint("id: N", n)) + section("broker", "name: b1", "dataDir: "+c.t.TempDir()) +
		section("sslProfile", "name: p", "caCertFile: "+caFile, "certFile: "+certFile, "privateKeyFile: "+keyFile, "protocols: "+c.protocols) +
		section("listener", "host: 127.0.0.1", "port: 0", "sslProfile: p", "requireSsl: yes") +
		section("brokerCluster", "name: c1", "members: "+strings.Join(members, ","), "sslProfile: p", fmt.Sprint("routerPort: ", c.routerPort))
}

// connectorTo returns the identity of a member's connector to member n.
func (c *routedCluster) connectorTo(n int) string {
	return fmt.Sprintf("connector/127.0.0.%d:%d:c1.to.N%[1]d", n, c.routerPort)
}

func TestRouterPortAdmitsOnlyMembers(t *testing.T) {
	t.Parallel()
	for _, protocols := range []string{"TLSv1.3", "TLSv1.2", "TLSv1.1 TLSv1.3"} { // a gap in the versions takes another path
		c := newRoutedCluster(t)
		c.protocols = protocols
		r := start(t, c.conf(1, 1))
		admits := func(who *testca.Pair) bool {
			nc, err := net.Dial("tcp", r.Addr("c1.routers").String())
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			nc.SetDeadline(time.Now().Add(testTimeout))
			settings := &tls.Config{InsecureSkipVerify: true}
			if who != nil {
				settings.Certificates = []tls.Certificate{who.TLS()}
			}
			tc, header := tls.Client(nc, settings), amqp.HeaderSASL
			tc.Write(header[:])
			_, err = io.ReadFull(tc, header[:])
			return err == nil
		}
		for name, who := range map[string]*testca.Pair{
			"no certificate":                  nil,
			"an application":                  certificateFor(t, c.ca, "application"),
			"client only, on a member's host": certificateFor(t, c.ca, "127.0.0.1", x509.ExtKeyUsageClientAuth),
			"another CA":                      certificateFor(t, testca.New(t, "CA"), "127.0.0.1"),
		} {
			if admits(who) {
				t.Errorf("%s: %s is admitted", protocols, name)
			}
		}
		if !admits(certificateFor(t, c.ca, "127.0.0.1")) {
			t.Errorf("%s: a member is refused", protocols)
		}
		r.awaitLog("does not belong to a member of cluster c1")
		if url := r.Cluster("b1").Status().URL; !strings.HasPrefix(url, "amqp:ssl:") {
			t.Errorf("the URL of a member that requires TLS is %s", url)
		}
	}
}

func TestRouterPortAdmitsCertificatesWithoutASubject(t *testing.T) {
	testsize.Long(t) // needs 127.0.0.2, which macOS lacks
	t.Parallel()
	c := newRoutedCluster(t)
	c.withoutSubjects = true
	start(t, c.conf(1, 2))
	second := start(t, c.conf(2, 2))
	eventually(t, "N2 connected to N1", func() bool { return second.ConnectorStatus(c.connectorTo(1)).Status == statusSuccess })
}

// A member that the others do not list joins their network once it is admitted. A reload then gives them connectors to it.
func TestRouterPortFollowsTheMembers(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	c := newRoutedCluster(t)
	conf := c.conf(1, 1)
	first := start(t, conf)
	first.memberBecomes(cluster.Active, "")
	second := start(t, c.conf(2, 2))
	first.awaitLog("does not belong to a member of cluster c1")
	eventually(t, "N2 added", func() bool {
		first.Cluster("b1").As("alice").Add("N2", fmt.Sprint("127.0.0.2:", c.port)) // it can time out on a busy machine
		return second.Cluster("b1").Status().Logged
	})
	eventually(t, "N2 connected to N1", func() bool { return second.ConnectorStatus(c.connectorTo(1)).Status == statusSuccess })

	if err := first.Reload(parse(t, strings.Replace(conf, c.member(1), c.member(1)+","+c.member(2), 1))); err != nil {
		t.Fatal(err)
	}
	first.awaitLog("brokerCluster/c1 members changed")
	eventually(t, "N1 connected to N2", func() bool { return first.ConnectorStatus(c.connectorTo(2)).Status == statusSuccess })
	if err := first.Reload(parse(t, conf)); err != nil {
		t.Fatal(err)
	}
	first.awaitLog(c.connectorTo(2) + " deleted")
}

func TestCheckWarnsAboutAClusterWithoutANetwork(t *testing.T) {
	const two, listener = "members: A=127.0.0.1:1, B=127.0.0.2:1", "listener { host: 127.0.0.1; port: 0; role: %s }"
	for _, tt := range []struct {
		mode, cluster, more string
		want                bool
	}{
		{"standalone", two, "", true},
		{"interior", two, "", true},
		{"interior", two, fmt.Sprintf(listener, "edge"), true},
		{"interior", two, fmt.Sprintf(listener, "inter-router"), false},
		{"interior", two + "; routerPort: 2", "", false},
		{"edge", two, "connector { role: edge }", false},
		{"standalone", "members: A=127.0.0.1:1", "", false},
	} {
		conf := fmt.Sprintf("router { id: A; mode: %s }\nbroker { dataDir: %s }\nbrokerCluster { %s }\n%s\n", tt.mode, t.TempDir(), tt.cluster, tt.more)
		remarks, err := Check(parse(t, conf))
		if got := strings.Contains(fmt.Sprint(remarks), "no inter-router listener or connector"); err != nil || got != tt.want {
			t.Errorf("%+v: warnings %v, error %v", tt, remarks, err)
		}
	}
}

// QUEUE 13.7: the listener and connectors of a routerPort follow the list that the member uses.
func TestRouterPortFollowsOnlyAnAppliedList(t *testing.T) {
	t.Parallel()
	c := newRoutedCluster(t)
	conf := c.conf(1, 1)
	r := start(t, conf)
	r.memberBecomes(cluster.Active, "")
	listener := fmt.Sprintf("listener/127.0.0.1:%d:c1.routers", c.routerPort)
	both, moved := c.member(1)+","+c.member(2), strings.Replace(c.member(1), "127.0.0.1", "127.0.0.9", 1)+","+c.member(2)
	for _, step := range []struct {
		name, old, replacement string
		done                   []string
		needsRestart           bool
	}{
		{"a wrong list", c.member(1), moved, nil, true},
		{"the wrong list again", c.member(1), moved, nil, true},
		{"the original file", "", "", nil, false},
		{"another member's file", c.member(1), both + "\n member: N2", nil, true},
		{"another name", "name: c1", "name: c2", nil, true},
		{"no routerPort", fmt.Sprint("routerPort: ", c.routerPort), "", []string{listener + " deleted"}, true},
		{"a routerPort again, with a wrong list", c.member(1), "N1=127.0.0.1:1", []string{listener + " created"}, true},
		{"a right list", c.member(1), both, []string{"brokerCluster/c1 members changed", c.connectorTo(2) + " created"}, false},
	} {
		got, err := r.reloadText(strings.Replace(conf, step.old, step.replacement, 1))
		if err != nil || len(got.Failed) > 0 || !slices.Equal(got.Done, step.done) || (len(got.Left) > 0) != step.needsRestart {
			t.Errorf("%s: the result is %+v and the error %v, want the changes %q, and a restart: %v", step.name, got, err, step.done, step.needsRestart)
		}
	}
}
