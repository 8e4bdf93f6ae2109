package server

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/router"
)

// CFG A27: a reload creates, deletes and updates the entities that can change at run time.
func TestReload(t *testing.T) {
	listener := func(name string, more ...string) string {
		return section("listener", append([]string{"name: " + name, "host: 127.0.0.1", "port: 0"}, more...)...)
	}
	router := section("router", "mode: standalone", "id: r")
	// Two listeners with port 0 differ only in their names.
	r := start(t, router+listener("stays")+listener("goes"))
	stays, goes := r.Addr("stays"), r.Addr("goes")

	next := section("router", "mode: standalone", "id: other", "messageMemory: 8M") + listener("stays") + listener("comes") +
		section("connector", "name: out", "host: 127.0.0.1", "port: "+port(stays)) +
		section("log", "module: AGENT", "enable: error+") +
		section("address", "prefix: multicast", "distribution: multicast")
	if err := r.Reload(parse(t, next)); err != nil {
		t.Fatal(err)
	}
	if a := r.Addr("stays"); a.String() != stays.String() {
		t.Errorf("the listener that is in both moved to %v", a)
	}
	if c, err := net.Dial("tcp", goes.String()); err == nil {
		c.Close()
		t.Error("the listener that is gone still takes connections")
	}
	if r.Addr("comes") == nil {
		t.Error("the new listener does not listen")
	}
	eventually(t, "the new connector is connected", func() bool {
		return r.ConnectorStatus("connector/127.0.0.1:"+port(stays)+":out").Status == statusSuccess
	})
	if r.logs.Enabled(logging.Agent, logging.Warning) {
		t.Error("AGENT still logs warnings")
	}
	if a := r.router.AddressConfigs(); len(a) != 1 || a[0].Prefix != "multicast" {
		t.Errorf("address configurations %+v", a)
	}
	r.awaitLog("SERVER (warning) Not changed before a restart: router id")
	if n := r.router.Stats().MessageMemoryLimit; n != 8<<20 {
		t.Errorf("messages may take %d bytes, want 8 MiB", n)
	}

	// A configuration that could not start is refused as a whole.
	cfg := parse(t, next+listener("more"))
	cfg.Of("listener")[0].Attrs["failoverUrls"] = "["
	if err := r.Reload(cfg); err == nil || !strings.Contains(err.Error(), "failover") {
		t.Errorf("error %v, want one about the failover list", err)
	}
	if r.Addr("more") != nil {
		t.Error("the refused configuration opened a listener")
	}

	// Removing the trace level of PROTOCOL stops frame tracing (CFG G6).
	if err := r.Reload(parse(t, router+listener("stays")+section("log", "module: PROTOCOL", "enable: trace+")+section("console", "proxy: p", "home: h"))); err != nil {
		t.Fatal(err)
	}
	r.awaitLog("SERVER (warning) Accepted but without effect in this version: console")
	if !r.logs.Enabled(logging.Protocol, logging.Trace) {
		t.Error("PROTOCOL does not trace")
	}
}

// port is the port of an address as text.
func port(a net.Addr) string {
	_, p, _ := net.SplitHostPort(a.String())
	return p
}

// wantListed checks the router's problems about its configuration, as lines of "kind severity: text".
func (r *testServer) wantListed(t *testing.T, after, pattern string) {
	t.Helper()
	var got string
	defer func() {
		if t.Failed() {
			t.Logf("after %q the list is %q", after, got)
		}
	}()
	eventually(t, "a list that matches "+pattern, func() bool {
		got = ""
		for _, p := range r.problems.Current() {
			if p.Kind == problem.ReloadFailed || p.Kind == problem.RestartNeeded || p.Kind == problem.Configuration {
				got += fmt.Sprintf("%s %s: %s\n", p.Kind, p.Severity, p.Text)
			}
		}
		return regexp.MustCompile("^" + pattern + "\n?$").MatchString(got)
	})
}

// CFG A27: the result of a reload is listed until a later one resolves it.
func TestReloadResultIsListed(t *testing.T) {
	t.Parallel()
	broker, queue := section("broker", "dataDir: "+t.TempDir()), section("queue", "name: q")
	moved, volatile := section("broker", "dataDir: "+t.TempDir()), section("queue", "name: q", "durable: no")
	r := start(t, broker+queue)
	for _, tt := range []struct{ file, want string }{
		{broker + section("queue", "name: q", "maxCuont: 1"), `reload-failed warning: .*c.conf:\d+: .*maxCuont.*`},
		{moved + queue, `restart-needed warning: .*dataDir`},
		{moved + queue, `restart-needed warning: .*dataDir`},
		{"nonsense {\n}\n", `reload-failed .*\nrestart-needed .*`},
		{broker + volatile, `reload-failed warning: .*keeps durable=true.*c.conf:\d+\)`},
		{broker + volatile, `reload-failed warning: .*keeps durable=true.*`},
		{broker + section("queue", "name: q", "expiryAddress: nowhere"), `configuration info: .*nowhere.*`},
		{broker + queue + section("linkRoute", "prefix: p", "dir: in", "containerId: c"), ``},
		{broker + queue + section("address", "prefix: p", "pattern: p"), `reload-failed warning: .*Cannot set both.*`},
		{broker + queue, ``},
	} {
		_, _ = r.ReloadFrom(func() (*config.Config, error) { return config.Parse("c.conf", config.FormatConf, []byte(tt.file)) })
		r.wantListed(t, tt.file, tt.want)
	}
	r.awaitEvent(router.ConfigurationRead, "refused: ")
	r.awaitEvent(router.ConfigurationRead, "needs a restart")
}

func TestLeftoverSubscriptionIsListedUntilItsTopicIsDeleted(t *testing.T) {
	t.Parallel()
	conf := listenerL + section("broker", "dataDir: "+t.TempDir())
	start(t, conf+section("topic", "name: prices")+section("subscription", "name: prices::till")).shutDown()
	r := start(t, conf)
	r.wantListed(t, "the start", `(configuration info: The (topic|subscription) .* is in the store and not in the file.*\n){2}`)
	r.manage("delete --type topic --name prices")
	r.wantListed(t, "the deletion", "")
}

func TestWhatAStartFindsIsListed(t *testing.T) {
	t.Parallel()
	queue := section("queue", "name: q")
	for file, want := range map[string]string{
		section("queue", "name: q", "durable: no"):                                  `reload-failed warning: .*keeps durable=true.*`,
		section("topic", "name: q"):                                                 `reload-failed warning: .*a queue has that name.*`,
		section("queue", "name: q") + section("address", "prefix: p", "pattern: p"): `configuration info: .*Cannot set both.*`,
		"": `configuration info: .*is in the store and not in the file.*`,
	} {
		broker := section("broker", "dataDir: "+t.TempDir())
		must(New(parse(t, broker+queue+section("log", "module: DEFAULT", "enable: none")), Options{}))(t).Close()
		r := start(t, broker+file)
		r.wantListed(t, file, want)
		if err := r.Reload(parse(t, broker+queue)); err != nil {
			t.Fatal(err)
		}
		r.wantListed(t, "the correction of "+file, "")
	}
}
