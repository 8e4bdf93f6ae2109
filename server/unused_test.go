package server

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/management/client"
	"qdrouter/tests/freeport"
)

// An attributeCase sets one attribute to a value whose effect differs from the default behaviour.
type attributeCase struct {
	value    any            // or a func(*socketTrial) any
	with     map[string]any // other attributes that the effect needs
	sections func(*socketTrial) string
	// applied reports whether the effect is seen on the wire. It is nil if the attribute must always be reported.
	applied func(*socketTrial) bool
}

// connectionCases are the attributes that listeners and connectors share.
var connectionCases = map[string]attributeCase{
	"role": {value: func(x *socketTrial) any { return x.role }, applied: func(x *socketTrial) bool {
		x.open()
		eventually(x.t, "the connection to be listed", func() bool { _, ok := x.r.connectionOf(trialPeer); return ok })
		c, _ := x.r.connectionOf(trialPeer)
		return c.Role.String() == x.role
	}},
	"name": {value: trialName, applied: func(x *socketTrial) bool {
		_, err := x.agent.Read(x.t.Context(), client.Selector{Name: trialName})
		return err == nil
	}},
	// Only a router takes the announced cost into account.
	"cost":               {value: 7, applied: func(x *socketTrial) bool { return x.role == "inter-router" && x.announces("qd.inter-router-cost") }},
	"maxFrameSize":       {value: 1024, applied: func(x *socketTrial) bool { return x.open().MaxFrameSize.V == 1024 }},
	"maxSessions":        {value: 9, applied: func(x *socketTrial) bool { return x.open().ChannelMax.V == 8 }},
	"maxSessionFrames":   {value: 7, applied: func(x *socketTrial) bool { return x.begin().IncomingWindow == 7 }},
	"idleTimeoutSeconds": {value: 100, applied: func(x *socketTrial) bool { return x.open().IdleTimeout.V == 50_000 }},
	"linkCapacity":       {value: 5, applied: func(x *socketTrial) bool { return x.attachSender("") == 5 }},
	"openProperties":     {value: map[string]any{"site": "x"}, applied: func(x *socketTrial) bool { return x.announces("site") }},
	"stripAnnotations":   {value: "in", applied: func(x *socketTrial) bool { return strings.Contains(x.echo(), "x-opt-qd.") }},
	"messageLoggingComponents": {value: "subject", applied: func(x *socketTrial) bool {
		x.attachSender("")
		x.send()
		x.r.awaitLog(`Received Message{subject="trial"}`)
		return true
	}},
	"policyVhost": {
		value: "closed",
		sections: func(*socketTrial) string {
			return section("policy", "enableVhostPolicy: yes") + section("vhost", "hostname: closed") +
				section("vhost", "hostname: $default", "allowUnknownUser: yes",
					`groups: {`, `"$default": {"remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true}`, `}`)
		},
		applied: (*socketTrial).refused,
	},
}

var withTLS = map[string]any{"sslProfile": "p"}

var listenerCases = map[string]attributeCase{
	"host": {value: "127.0.0.2", applied: func(x *socketTrial) bool { return strings.HasPrefix(x.r.Addr(trialName).String(), "127.0.0.2:") }},
	"port": {value: func(x *socketTrial) any { return fmt.Sprint(freeport.Get(x.t)) }, applied: func(x *socketTrial) bool {
		return port(x.r.Addr(trialName)) == x.attrs["port"]
	}},
	"socketAddressFamily": {value: "IPv6", applied: func(x *socketTrial) bool { return x.r.Addr(trialName) == nil }},
	"sslProfile":          {value: "p", applied: func(x *socketTrial) bool { return tlsClient(x.t, x.r.dialTo(trialName), nil) != nil }},
	"requireSsl":          {value: true, with: withTLS, applied: (*socketTrial).refused},
	"requireEncryption":   {value: true, with: withTLS, applied: (*socketTrial).refused},
	"authenticatePeer":    {value: true, applied: (*socketTrial).refused},
	"saslMechanisms":      {value: "PLAIN", applied: func(x *socketTrial) bool { return x.offeredMechanisms() == "[PLAIN]" }},
	"saslPlugin": {
		value: "service",
		sections: func(x *socketTrial) string {
			return section("authServicePlugin", append(x.peer.attrs(), "name: service")...)
		},
		applied: func(x *socketTrial) bool {
			x.startSASL()
			return x.accept().Close() == nil
		},
	},
	"tokenIssuer": {
		value:    "corp",
		sections: func(x *socketTrial) string { return corpKey.Section(x.t, "corp") },
		applied: func(x *socketTrial) bool { // by PLAIN, because the mech_list has no other mechanism for tokens
			nc, login := x.startSASL(), amqp.Some([]byte("\x00\x00"+corpKey.Token("alice", time.Hour, nil)))
			must(io.ReadFull(nc, make([]byte, len(amqp.HeaderSASL))))(x.t)
			readSASL(x.t, nc)
			x.peer.send(nc, amqp.FrameSASL, &amqp.SASLInit{Mechanism: "PLAIN", InitialResponse: login})
			return readSASL(x.t, nc).(*amqp.SASLOutcome).Code == amqp.SASLCodeOK
		},
	},
	"initialHandshakeTimeoutSeconds": {value: 1, applied: func(x *socketTrial) bool {
		nc, err := x.dial()
		if err == nil { // else the timeout has expired during the WebSocket upgrade
			_, err = nc.Read(make([]byte, 1))
		}
		return err != nil && !isTimeout(err)
	}},
	"multiTenant": {value: true, applied: func(x *socketTrial) bool {
		if x.role == "edge" { // an edge router uses full addresses, and may use only those of its tenant (CFG U2a)
			x.begin()
			for handle, source := range []string{"acme/q", "q"} {
				x.peer.send(x.nc, amqp.FrameAMQP, &amqp.Attach{
					Name: source, Handle: uint32(handle), Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(source)}, Target: &amqp.Target{},
				})
			}
			awaitFrame(x, func(d *amqp.Detach, _ uint16) bool { return d.Error != nil })
			eventually(x.t, "the link within the space", func() bool { return strings.Contains(fmt.Sprint(x.r.router.Links()), "M0acme/q") })
			return !strings.Contains(fmt.Sprint(x.r.router.Links()), "M0q")
		}
		x.attachReceiver()
		return strings.Contains(fmt.Sprint(x.r.router.Links()), "M0acme/q")
	}},
	"rejectUndelivered": {
		value: true,
		sections: func(x *socketTrial) string {
			if x.role != "broker" {
				return ""
			}
			return section("queue", "name: q", "maxCount: 1", "flowStopCount: 0", "limitPolicy: release")
		},
		applied: func(x *socketTrial) bool {
			if x.role == "broker" { // only a full queue releases a message there
				x.r.enqueue("q", 1)
			}
			x.attachSender("")
			x.send()
			d, _ := awaitFrame(x, func(*amqp.Disposition, uint16) bool { return true })
			return strings.Contains(string(d.State), "qd:released")
		},
	},
	"streamMessages": {value: true, applied: func(x *socketTrial) bool {
		x.attachReceiver()
		x.attachSender("q")
		unfinished := (&amqp.Message{Body: make([]byte, 200_000)}).Append(nil)[:160_000]
		for part := range slices.Chunk(unfinished, 16_000) {
			x.sendPart(part, true)
		}
		first, _ := awaitFrame(x, func(*amqp.Transfer, uint16) bool { return true })
		return first.More
	}},
	"uniqueClientIds": {
		value:    true,
		sections: func(*socketTrial) string { return section("topic", "name: news") },
		applied: func(x *socketTrial) bool {
			x.desired = amqp.AppendSymbol(nil, "sole-connection-for-container")
			return x.open().OfferedCapabilities.HasSymbol("sole-connection-for-container")
		},
	},
	"failoverUrls":      {value: "other:1", applied: func(x *socketTrial) bool { return x.announces("failover-server-list") }},
	"proxyProtocolFrom": {value: "127.0.0.1", applied: (*socketTrial).refused},
	"allowedOrigins": {value: "http://elsewhere", applied: func(x *socketTrial) bool {
		return x.http && x.r.upgradeStatus(trialName, "Origin: http://elsewhere") == http.StatusSwitchingProtocols
	}},
	"managers": {value: "anonymous", with: map[string]any{"proxyProtocolFrom": "127.0.0.9"}, applied: func(x *socketTrial) bool { // the own account does not count there
		x.open()
		eventually(x.t, "the connection to be listed", func() bool { _, ok := x.r.connectionOf(trialPeer); return ok })
		c, _ := x.r.connectionOf(trialPeer)
		return x.r.router.PermissionsOf(c.ID).Change
	}},
	"allowUserIdProxy": {value: func(x *socketTrial) any { return x.role == "normal" || x.role == "broker" }, applied: func(x *socketTrial) bool {
		// The trial's peer has no login. TestUserIDMustBeTheLoginWithoutAPolicy shows the effect of this grant.
		return slices.ContainsFunc(x.r.terms.all(), func(t *terms) bool { return t.options.Granted.UserIDProxy })
	}},
	"refuseCompression": {value: true, applied: func(x *socketTrial) bool {
		return (x.role == "inter-router" || x.role == "edge") && !x.open().OfferedCapabilities.HasSymbol("qd.deflate")
	}},
	"trustedCertsFile": {value: "ca.pem"},
	"broker": {
		value: "second",
		sections: func(*socketTrial) string {
			return section("broker", "name: first") + section("broker", "name: second") + section("queue", "name: q", "broker: second")
		},
		applied: func(x *socketTrial) bool { return x.role == "broker" && x.attachSender("q") > 0 },
	},
	// An HTTP listener has these by default, and another listener lacks them.
	"healthz": {value: func(x *socketTrial) any { return !x.http }, applied: func(x *socketTrial) bool { return x.status("/healthz") == http.StatusNotFound }},
	"metrics": {value: func(x *socketTrial) any { return !x.http }, applied: func(x *socketTrial) bool { return x.status("/metrics") == http.StatusNotFound }},
	"websockets": {value: func(x *socketTrial) any { return !x.http }, applied: func(x *socketTrial) bool {
		return x.http && x.refused()
	}},
	"http":        {value: true, applied: func(x *socketTrial) bool { return x.status("/healthz") == http.StatusOK }},
	"httpRootDir": {value: ".", applied: func(x *socketTrial) bool { return x.status("/doc.go") == http.StatusOK }},
	"console": {value: true, applied: func(x *socketTrial) bool {
		user := x.r.visit(trialName)
		user.request("login", "{}", "Content-Type", "application/json")
		_, answer := user.request("manage", `{"router": "R", "operation": "QUERY", "type": "listener"}`, "Content-Type", "application/json")
		return strings.Contains(answer, trialName)
	}},
}

var connectorCases = map[string]attributeCase{
	"host": {value: "localhost", with: map[string]any{"protocolFamily": "IPv4"}, applied: func(x *socketTrial) bool {
		return strings.HasPrefix(x.open().Hostname.V, "localhost")
	}},
	"port": {value: func(x *socketTrial) any { return port(x.peer.ln.Addr()) }, applied: func(x *socketTrial) bool { return x.open() != nil }},
	"protocolFamily": {value: "IPv6", applied: func(x *socketTrial) bool {
		eventually(x.t, "an error of the connector", func() bool { return x.connectorStatus("lastError") != "" })
		return x.connectorStatus("connectionStatus") != statusSuccess
	}},
	"sslProfile": {value: "p", applied: func(x *socketTrial) bool {
		const handshakeRecord = 0x16
		first := make([]byte, 1)
		must(x.accept().Read(first))(x.t)
		return first[0] == handshakeRecord
	}},
	"verifyHostname": {value: false, with: withTLS, applied: (*socketTrial).acceptsCertificateOfOtherHost},
	"saslMechanisms": {value: "ANONYMOUS", with: map[string]any{"saslUsername": "alice", "saslPassword": "secret"}, applied: func(x *socketTrial) bool {
		return x.saslInit().Mechanism == "ANONYMOUS"
	}},
	"saslUsername": {value: "alice", with: map[string]any{"saslPassword": "secret"}, applied: (*socketTrial).logsInAsAlice},
	"saslPassword": {value: "secret", with: map[string]any{"saslUsername": "alice"}, applied: (*socketTrial).logsInAsAlice},
	"saslTokenFile": {value: func(x *socketTrial) any { return fileWithText(x.t, "opaque") }, applied: func(x *socketTrial) bool {
		return strings.HasSuffix(string(x.saslInit().InitialResponse.V), "opaque")
	}},
	"alternateUrls": {value: func(x *socketTrial) any { return newPeer(x.t).ln.Addr().String() }, applied: func(x *socketTrial) bool {
		return strings.Contains(x.connectorStatus("failoverUrls"), x.attrs["alternateUrls"].(string))
	}},
	"required": {value: true, applied: func(x *socketTrial) bool {
		return strings.Contains(fmt.Sprint(x.r.notReadyReasons()), "connector "+trialName)
	}},
	"allowRedirect": {value: true},
	"virtualHost":   {value: "vhost:team", applied: func(x *socketTrial) bool { return x.open().Hostname.V == "vhost:team" }},
	"containerId":   {value: "site", applied: func(x *socketTrial) bool { return x.open().ContainerID == "site" }},
	"compression":   {value: true, applied: func(x *socketTrial) bool { return x.open().DesiredCapabilities.HasSymbol("qd.deflate") }},
	"websocketPath": {value: "/amqp", applied: func(x *socketTrial) bool { return x.httpRequest().RequestURI == "/amqp" }},
	"proxy":         {value: peerAddress, applied: func(x *socketTrial) bool { return x.httpRequest().Method == http.MethodConnect }},
	"proxyUsername": {value: "alice", with: proxyLogin, applied: (*socketTrial).logsInAtProxy},
	"proxyPassword": {value: "pass:secret", with: proxyLogin, applied: (*socketTrial).logsInAtProxy},
}

var proxyLogin = map[string]any{"proxy": peerAddress, "proxyUsername": "alice", "proxyPassword": "pass:secret"}

func peerAddress(x *socketTrial) any { return x.peer.ln.Addr().String() }

func (x *socketTrial) httpRequest() *http.Request {
	return must(http.ReadRequest(bufio.NewReader(x.accept())))(x.t)
}

func (x *socketTrial) logsInAtProxy() bool {
	return x.httpRequest().Header.Get("Proxy-Authorization") == "Basic "+base64.StdEncoding.EncodeToString([]byte("alice:secret"))
}

// Every attribute that a listener or connector can be given, for every role, either has its effect or is reported by
// both --check and a management CREATE. A new attribute fails this test until it has a case.
func TestEveryAttributeIsAppliedOrReported(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	_, dir, profile := tlsFiles(t)
	saslDir := saslDirWithAlice(t)
	var trials sync.WaitGroup // not t.Parallel, which would limit how many can wait for a timeout at once
	defer trials.Wait()
	for entityType, own := range map[string]map[string]attributeCase{"listener": listenerCases, "connector": connectorCases} {
		schema := config.TypeByName(entityType)
		cases := maps.Clone(connectionCases)
		maps.Copy(cases, own)
		for _, a := range schema.AllAttributes() {
			if _, ok := cases[a.Name]; !ok && a.Create && a.Name != "type" {
				t.Errorf("%s attribute %s has no case: show its effect, or add a warning to unusedAttributes", entityType, a.Name)
			}
		}
		roles := schema.Attribute("role")
		for _, role := range slices.Concat(roles.Enum, roles.NewTags) {
			for _, overHTTP := range []bool{false, true} {
				if overHTTP && entityType == "connector" {
					continue
				}
				trials.Go(func() {
					for attr, c := range cases {
						t.Run(fmt.Sprintf("%s/%s/http=%v/%s", entityType, role, overHTTP, attr), func(t *testing.T) {
							x := &socketTrial{t: t, entityType: entityType, role: role, http: overHTTP, certDir: dir, peer: newPeer(t)}
							x.run(attr, c, saslDir, profile)
						})
					}
				})
			}
		}
	}
}

// run checks one attribute with a router of its own.
func (x *socketTrial) run(attr string, c attributeCase, saslDir, profile string) {
	t := x.t
	x.attrs = map[string]any{"name": trialName, "role": x.role, "host": "127.0.0.1", "port": "0"}
	if x.entityType == "connector" {
		x.attrs["port"] = port(x.peer.ln.Addr())
	} else { // the router has passwords, and most trials do not log in
		x.attrs["authenticatePeer"] = false
	}
	if x.http {
		x.attrs["http"] = true
	}
	maps.Copy(x.attrs, c.with)
	x.attrs[attr] = c.value
	for name, given := range x.attrs {
		if value, ok := given.(func(*socketTrial) any); ok {
			x.attrs[name] = value(x)
		}
	}
	mode := "interior"
	if x.entityType == "connector" && x.role == "edge" {
		mode = "edge"
	}
	conf := section("router", "id: R", "mode: "+mode, "saslConfigDir: "+saslDir) + strings.Replace(listenerL, "}", " authenticatePeer: no\n}", 1) + profile
	if c.sections != nil {
		conf += c.sections(x)
	} else if x.role == "broker" {
		conf += section("queue", "name: q") + section("queue", "name: acme/q")
	}

	var lines []string
	var body client.Map
	for key, value := range x.attrs {
		text := must(json.Marshal(value))(t)
		lines = append(lines, key+": "+strings.Replace(strings.Trim(string(text), `"`), "{", "{\n", 1))
		body = append(body, client.Map{{Key: key, Value: must(client.ParseJSON(text))(t)}}...)
	}
	var remarks []*config.Problem
	cfg, checkErr := config.Parse("test.conf", config.FormatConf, []byte(conf+section(x.entityType, lines...)))
	if checkErr == nil {
		remarks, checkErr = Check(cfg)
	}
	x.r = start(t, conf)
	x.agent = x.r.managementAgent()
	_, createErr := x.agent.Create(t.Context(), config.LongName(x.entityType), trialName, body)

	warning := "attribute '" + attr + "' "
	warned := strings.Contains(fmt.Sprint(remarks), warning)
	switch {
	case checkErr != nil || createErr != nil:
		explains := func(err error) bool {
			return err != nil && (strings.Contains(err.Error(), attr+" not allowed") || strings.Contains(err.Error(), "a broker does not speak HTTP"))
		}
		if !explains(checkErr) || !explains(createErr) {
			t.Errorf("--check says %v, and CREATE says %v", checkErr, createErr)
		}
	case warned != strings.Contains(x.r.logText(), warning):
		t.Errorf("only one of --check and CREATE warns; --check says %v", remarks)
	case !warned && (c.applied == nil || !c.applied(x)):
		t.Errorf("%s: %v is silently ignored", attr, x.attrs[attr])
	}
}

func isTimeout(err error) bool {
	timeout, ok := err.(net.Error)
	return ok && timeout.Timeout()
}

// These attributes are unused because of their value or another attribute, whatever the role.
func TestAttributesUnusedInCombination(t *testing.T) {
	for _, tt := range []struct{ entityType, attrs, unused string }{
		{"listener", "http: yes\nwebsockets: no\nlinkCapacity: 5", "linkCapacity"},
		{"listener", "messageLoggingComponents: to, subjct", "messageLoggingComponents"},
		{"listener", "messageLoggingComponents: to, subject", ""},
		{"connector", "saslUsername: alice", "saslUsername"},
		{"connector", "saslPassword: secret", "saslPassword"},
		{"connector", "verifyHostname: yes", "verifyHostname"},
		{"connector", "verifyHostname: no\nallowRedirect: no\ncost: 1", ""},
		{"listener", "metrics: no\nrole: inter-router\nstripAnnotations: no\nmultiTenant: no", ""},
	} {
		cfg := parse(t, section("router", "mode: interior", "id: R")+section(tt.entityType, "host: 127.0.0.1", "port: 0", tt.attrs))
		_, got, _ := strings.Cut(fmt.Sprint(must(Check(cfg))(t)), "attribute '")
		if got, _, _ = strings.Cut(got, "'"); got != tt.unused {
			t.Errorf("%s with %q: warning about %q, want %q", tt.entityType, tt.attrs, got, tt.unused)
		}
	}
}
