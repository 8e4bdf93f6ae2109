package policy

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/internal/bearer"
)

// SEC 8.4.
func TestGroupOfToken(t *testing.T) {
	p := newPolicy(t, "", `"hostname": "v", "groups": {
		"a": {"remoteHosts": "*", "tokenGroups": "k8s:a"}, "b": {"remoteHosts": "*", "tokenGroups": "corp:b, k8s:b"},
		"admins": {"remoteHosts": "*", "users": "admin"}, "$default": {"remoteHosts": "*"}, "$connector": {"remoteHosts": "*"},
		"listed": {"remoteHosts": "*", "users": "corp:root", "tokenGroups": ""}, "mapped": {"remoteHosts": "*", "tokenGroups": "corp:/x:y"}}`)
	for _, c := range [][4]string{
		{"corp", "alice", "b", "b"}, {"k8s", "alice", "other b a", "a"}, {"corp", "root", "b", "listed"}, {"corp", "alice", "/x:y", "mapped"},
		{"k8s", "alice", "/x:y corp:/x:y", ""}, {"corp", "a", "a admins listed mapped $default $connector *", ""},
	} {
		o := client(c[0]+":"+c[1], "10.0.0.1:1")
		o.Token = &bearer.Identity{User: o.User, Issuer: c[0], Groups: strings.Fields(c[2])}
		if a := p.Admit(o); (a.Refused != "") != (c[3] == "") || (a.Rights != nil && a.Rights.Group != "group '"+c[3]+"' of vhost 'v'") {
			t.Errorf("%q: refused %q, rights %+v", c, a.Refused, a.Rights)
		}
	}
}

// SEC 9.1: an account outlives its connections only while it matters.
func TestIdleAccountsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPolicy(t, "", `"hostname": "v", "groups": {"all": {"users": "*", "remoteHosts": "*", "maxConnectionsPerSecond": 1}}`)
		for round := range 20 {
			p.Admit(client("alice", "10.0.0.1:1")).Leave()
			for i := range 100 {
				p.Admit(client(fmt.Sprint(round, "-", i), "10.0.0.1:1")).Leave()
			}
			a := p.Admit(client("alice", "10.0.0.2:1"))
			if a.Leave(); a.Delay == 0 {
				t.Fatal("the first connection has been forgotten")
			}
			time.Sleep(time.Minute)
		}
		if n := len(p.rates.byUser); n > 300 {
			t.Errorf("%d accounts are kept", n)
		}
	})
}
