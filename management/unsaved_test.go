package management

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
)

const unsavedConf = `
policy { enableVhostPolicy: no }
listener { name: l; port: 1 }
log { module: ROUTER; enable: debug+ }
address { name: a; prefix: a }
exchange { name: x; address: x }
binding { name: b; exchangeName: x; nextHopAddress: h }
broker { name: disk; dataDir: DIR }
queue { name: q; broker: disk; maxCount: 5; waypoint: no }
queue { name: light; broker: disk; durable: no }
queue { name: plain; broker: disk; durable: no; maxCount: 5; waypoint: no }
queueTemplate { prefix: filed; broker: disk }
`

func startedFixture(t testing.TB, conf string) *fixture {
	b := newFixture(t, strings.ReplaceAll(conf, "DIR", t.TempDir()))
	t.Cleanup(func() {
		for _, broker := range b.server.brokers {
			broker.Close()
		}
	})
	b.LoadObjects()
	if err := b.LoadQueues(); err != nil {
		t.Fatal(err)
	}
	return b
}

// perform runs requests of the form "OPERATION TYPE NAME ATTRIBUTE=VALUE...", separated by
// semicolons, and returns the warning of the last.
func (b *fixture) perform(t *testing.T, requests string) (warning string) {
	t.Helper()
	for request := range strings.SplitSeq(strings.ReplaceAll(requests, "DIR", t.TempDir()), ";") {
		words := strings.Fields(request)
		resp := b.request(props(words[3:]...), "operation="+words[0], "type="+words[1], "name="+words[2])
		if resp.Status >= 300 {
			t.Fatalf("%s: %s", request, resp.Description)
		}
		warning = scalarText(asMap(t, resp)["warning"])
	}
	return warning
}

// exported returns the sections of all pages of GET-CONFIGURATION.
func (b *fixture) exported(t *testing.T, unsaved bool) (all []any, pages int) {
	t.Helper()
	for total := int64(1); int64(len(all)) < total; pages++ {
		resp := b.want(t, statusOK, "", nil, "operation=GET-CONFIGURATION", fmt.Sprint("unsaved=", unsaved), fmt.Sprint("offset=", len(all)))
		page := fromAMQP(resp.Body).(map[string]any)
		all, total = append(all, page["sections"].([]any)...), page["total"].(int64)
	}
	return all, pages
}

// unsaved lists the entities that differ from the file and the stores.
func (b *fixture) unsaved() string {
	var all []string
	b.mu.Lock()
	defer b.mu.Unlock()
	b.visitDefined(true, func(d definedEntity) { all = append(all, fmt.Sprintf("%s (%s)", d.label(), d.state)) })
	return strings.Join(all, ", ")
}

func TestWhatNeitherTheFileNorAStoreHas(t *testing.T) {
	for requests, want := range map[string]string{
		"CREATE connector c port=1":                                               "connector 127.0.0.1:1:c (created)",
		"CREATE connector c port=1; DELETE connector c":                           "",
		"DELETE listener l":                                                       "listener :1:l (deleted)",
		"DELETE listener l; CREATE listener l port=1":                             "",
		"UPDATE log log/ROUTER enable=none":                                       "log ROUTER (changed)",
		"UPDATE log log/POLICY enable=none":                                       "log POLICY (created)",
		"UPDATE log log/DEFAULT enable=info+":                                     "",
		"UPDATE broker disk maxQueues=5":                                          "broker disk (changed)",
		"UPDATE broker disk defaultQueueLimit=5000":                               "broker disk (changed)",
		"CREATE vhost v hostname=v":                                               "vhost v (created)",
		"CREATE queueTemplate t prefix=t":                                         "queueTemplate disk/t (created)",
		"CREATE queue stored":                                                     "",
		"CREATE queue v durable=no":                                               "queue disk/v (created)",
		"CREATE queue filed.v durable=no waypoint=no":                             "queue disk/filed.v (created)",
		"UPDATE queue q maxCount=6":                                               "",
		"UPDATE queue light maxCount=6":                                           "queue disk/light (changed)",
		"UPDATE queue plain maxCount=6; UPDATE queue plain maxCount=5":            "",
		"DELETE queue q":                                                          "",
		"DELETE queue light":                                                      "queue disk/light (deleted)",
		"CREATE topic t; CREATE subscription t::s":                                "",
		"CREATE topic t durable=no; CREATE subscription t::s":                     "topic disk/t (created), subscription disk/t::s (created)",
		"CREATE router.config.address n prefix=n":                                 "address prefix n (created)",
		"DELETE router.config.address a":                                          "address prefix a (deleted)",
		"DELETE router.config.address a; CREATE router.config.address a prefix=a": "",
		"DELETE router.config.address a; CREATE router.config.address a prefix=a priority=1":              "address prefix a (changed)",
		"CREATE router.config.binding n exchangeName=x nextHopAddress=i; DELETE router.config.exchange x": "exchange x (deleted), binding b (deleted)",
	} {
		b := startedFixture(t, unsavedConf)
		b.perform(t, requests)
		if got := b.unsaved(); got != want {
			t.Errorf("%s: got %q, want %q", requests, got, want)
		}
		if listed, _ := b.exported(t, true); len(listed) != strings.Count(want, "(") {
			t.Errorf("%s: the export has %v, want %q", requests, listed, want)
		}
	}
}

func TestRequestedBindingStaysUnsavedWhenAReloadRecreatesItsExchange(t *testing.T) {
	b := startedFixture(t, "exchange { name: x; address: x }")
	b.perform(t, "CREATE router.config.binding n exchangeName=x nextHopAddress=h")
	file, _ := config.Parse("test.conf", config.FormatConf, []byte("exchange { name: x; address: y }"))
	if _, err := b.Reload(file); err != nil || b.unsaved() != "binding n (created)" {
		t.Errorf("reload: %v; unsaved: %q", err, b.unsaved())
	}
}

func TestBridgeWithoutItsConnectorGetsAWarning(t *testing.T) {
	for requests, want := range map[string]string{
		"CREATE connector c port=1; CREATE replicationBridge b source=s connector=c": "",
		"CREATE replicationBridge b source=s connector=l":                            "",
		"CREATE replicationBridge b source=s connector=c":                            "its connector 'c' does not exist",
	} {
		got := startedFixture(t, unsavedConf).perform(t, requests)
		if (got == "") != (want == "") || (want != "" && strings.Count(got, want) != 1) {
			t.Errorf("%s: got the warning %q, want %q", requests, got, want)
		}
	}
}

func TestExportHasOnlyWhatAnOperatorHasWritten(t *testing.T) {
	for conf, want := range map[string]string{
		"queue { name: q }":    "queue map[name:q]",
		"listener { host: h }": "listener map[host:h]",
		"tracing { endpoint: https://user:se@cret@collector/a }": "tracing map[endpoint:https://collector/a]",
		"router { id: A }\nbroker { dataDir: DIR }\nbrokerCluster { member: A; members: A=127.0.0.1:1, B=127.0.0.2:1, C=127.0.0.3:1; routerPort: 2 }": "router map[id:A]; broker; brokerCluster",
	} {
		all, _ := startedFixture(t, conf).exported(t, false)
		var got []string
		for _, item := range all {
			m := item.(map[string]any)
			if text := m["type"].(string); strings.HasPrefix(text, "broker") {
				got = append(got, text)
			} else {
				got = append(got, fmt.Sprint(text, " ", m["attributes"]))
			}
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s: got %q, want %q", conf, got, want)
		}
	}
}

func TestExportHasEitherPolicyDirOrItsVhosts(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"v.json": `[["vhost", {"hostname": "v"}]]`, "r.conf": "policy { policyDir: " + dir + " }"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b := startedFixture(t, "router { id: solo }")
	file, _ := config.Load(filepath.Join(dir, "r.conf"))
	if _, err := b.Reload(file); err != nil {
		t.Fatal(err)
	}
	for _, inline := range []bool{false, true} {
		all, _ := b.exported(t, false)
		if text := fmt.Sprint(all); strings.Contains(text, "hostname:v") != inline || strings.Contains(text, "policyDir:") == inline {
			t.Errorf("after a request %t: got %s", inline, text)
		}
		b.perform(t, "UPDATE vhost vhost/v maxConnections=1")
	}
}

func TestPagesOfAnExportComeFromOneSnapshot(t *testing.T) {
	const count = 5000
	b := startedFixture(t, standaloneConf)
	create := func(i int) {
		b.want(t, statusCreated, "", attrs("prefix", fmt.Sprint("a", i)), "operation=CREATE", "type=router.config.address")
	}
	for i := range count {
		create(i)
	}
	if all, pages := b.exported(t, true); len(all) != count || pages < 2 || !strings.Contains(fmt.Sprint(all[count-1]), fmt.Sprint("a", count-1)) {
		t.Errorf("got %d sections on %d pages, want %d in order on several", len(all), pages, count)
	}
	for pause, wantSame := range map[time.Duration]bool{0: true, 2 * cursorTimeout: false} {
		first := asMap(t, b.request(nil, "operation=GET-CONFIGURATION"))
		create(count + int(pause))
		b.advance(pause)
		next := asMap(t, b.request(nil, "operation=GET-CONFIGURATION", fmt.Sprint("offset=", len(first["sections"].(amqp.List)))))
		if same := slices.Equal([]any{first["serial"], first["total"]}, []any{next["serial"], next["total"]}); same != wantSame {
			t.Errorf("after %v: the serials are %v and %v", pause, first["serial"], next["serial"])
		}
	}
}

func TestTenantCannotExport(t *testing.T) {
	b := startedFixture(t, unsavedConf)
	if resp := b.Handle(Request{ReplyTo: "reply", Properties: props("operation=GET-CONFIGURATION"), requester: acme}); resp.Status != statusForbidden {
		t.Errorf("a tenant's export: %+v", resp)
	}
}
