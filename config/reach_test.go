package config

import (
	"strings"
	"testing"
)

// An autoLink or linkRoute that no connection can activate gets a warning.
func TestUnreached(t *testing.T) {
	c, err := Parse("c.conf", FormatConf, []byte(`connector {
 name: broker
 role: route-container
}
listener {
 name: clients
}
autoLink {
 address: a
 direction: in
 connection: broker
}
autoLink {
 address: b
 direction: in
 connection: brokr
}
autoLink {
 address: c
 direction: in
 connection: brokr
}
linkRoute {
 prefix: d
 direction: in
}
linkRoute {
 prefix: e
 direction: in
 connection: clients
}
linkRoute {
 prefix: f
 direction: in
 containerId: any
}
replicationBridge {
 name: g
 source: h
 connector: site
}
broker {
 name: own
}
`))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, p := range c.Unreached() {
		got = append(got, p.Error())
	}
	want := []string{
		"c.conf:16: autoLink connection: there is no listener or connector 'brokr' (and 1 more like it); did you mean 'broker'?",
		"c.conf:23: linkRoute connection: neither connection nor containerId is set, so the section is never activated",
		"c.conf:30: linkRoute connection: 'clients' has role normal, not route-container, so the section is never activated",
		"c.conf:40: replicationBridge connector: there is no listener or connector 'site'",
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// A policy that admits or refuses other clients than it appears to gets a warning.
func TestUnadmitted(t *testing.T) {
	const on = "policy {\n enableVhostPolicy: yes\n}\n"
	group := func(name, text string) string {
		return "vhost {\n hostname: v\n groups: {\n  \"" + name + "\": {" + text + "}\n }\n}\n"
	}
	good := group("g", `"users": "*", "remoteHosts": "*", "sources": "a*, q.${user}", "targetPattern": "a.#"`)
	pinned := on + good + "listener { policyVhost: v }\n" + strings.Replace(group("$connector", ""), "hostname: v", "hostname: $default\n aliases: w", 1)
	const unselected = "no listener can select the vhost '$default'"
	for _, tt := range []struct{ file, want string }{
		{"listener {\n}\n", ""},
		{on + good + "listener {\n policyVhost: v\n}\nlistener {\n port: 1\n}\n", ""},
		{pinned, unselected},
		{pinned + "router { mode: interior }\nlistener {\n port: 1\n role: inter-router\n}\nconnector { port: 2 }\n", unselected},
		{pinned + "listener {\n port: 1\n http: yes\n websockets: no\n}\n", unselected},
		{pinned + "listener {\n port: 1\n http: yes\n}\n", ""},
		{pinned + "listener {\n port: 1\n policyVhost: w\n}\n", ""},
		{pinned + "connector { policyVhost: w }\n", ""},
		{good, ""},
		{good + "policy { enableVhostPolicy: no }\n", "c.conf:1: vhost: vhost sections are ignored"},
		{"policy {\n maxMessageSize: 100\n}\n", "policy maxMessageSize: this limit is ignored unless enableVhostPolicy is yes"},
		{on + "listener {\n}\n", "c.conf:4: listener: every client is refused"},
		{on + good + "listener {\n policyVhost: w\n}\n", "c.conf:11: listener policyVhost: every client is refused: neither the vhost 'w'"},
		{"policy {\n enableVhostPolicy: yes\n defaultVhost: v\n}\n" + good + "listener {\n policyVhost: w\n}\n", "get the permissions of vhost 'v'"},
		{on + good + "connector {\n policyVhost: v\n}\n", "c.conf:11: connector policyVhost: every connection is refused: there is no group '$connector'"},
		{on + group("$connector", `"sources": "a"`) + "connector {\n policyVhost: v\n}\n", ""},
		{on + group("g", `"remoteHosts": "*"`), "c.conf:6: vhost groups: 'g' applies to no client: it has no users"},
		{on + group("$default", `"remoteHosts": "*"`), "the vhost's allowUnknownUser is no"},
		{on + group("g", `"users": "a"`), "'g' admits no client: it has no remoteHosts"},
		{on + group("g", `"users": "a", "remoteHosts": "*", "sources": "a.#"`), "put patterns in sourcePattern"},
		{on + group("g", `"users": "a", "remoteHosts": "*", "targets": "a*b"`), "put patterns in targetPattern"},
		{on + group("g", `"users": "a", "remoteHosts": "*", "targets": "${USER}"`), "only ${user} is substituted"},
	} {
		c, err := Parse("c.conf", FormatConf, []byte(tt.file))
		if err != nil {
			t.Fatal(err)
		}
		got := c.Unadmitted()
		if tt.want == "" && len(got) > 0 || tt.want != "" && (len(got) != 1 || !strings.Contains(got[0].Error(), tt.want)) {
			t.Errorf("%s: got %q, want %q", tt.file, got, tt.want)
		}
	}
}
