package server

import (
	"crypto/tls"
	"testing"

	"qdrouter/amqp"
)

// CFG L8a: the names in the open follow a reload.
func TestConnectorNamesInTheOpen(t *testing.T) {
	t.Parallel()
	p, base := newPeer(t), section("router", "id: R")
	r := start(t, base)
	for _, tt := range []struct{ attr, hostname, container string }{
		{"virtualHost: vhost:team", "vhost:team", "R"},
		{"containerId: site", "127.0.0.1", "site"},
	} {
		must(r.agent.Reload(parse(t, base+section("connector", append(p.attrs(), "role: route-container", tt.attr)...))))(t)
		if _, o := p.accept(&amqp.Open{ContainerID: "broker"}); o.Hostname.V != tt.hostname || o.ContainerID != tt.container {
			t.Errorf("%s: hostname %q and container id %q, want %q and %q", tt.attr, o.Hostname.V, o.ContainerID, tt.hostname, tt.container)
		}
	}
}

// CFG M11: without a certificate, a password goes before EXTERNAL. Neither TLS nor SASL gets the virtual host (CFG L8a).
func TestConnectorLoginOverTLS(t *testing.T) {
	t.Parallel()
	_, dir, withCertificate := tlsFiles(t)
	without := section("sslProfile", "name: p", "caCertFile: "+dir+"/ca.pem")
	pair := must(tls.LoadX509KeyPair(dir+"/server.pem", dir+"/server.key"))(t)
	const password = "saslUsername: u\nsaslPassword: pass:p"
	for _, tt := range []struct{ name, profile, attrs, want string }{
		{"password", without, password, "PLAIN"},
		{"password and certificate", withCertificate, password, "EXTERNAL"},
		{"neither", without, "", "EXTERNAL"},
		{"only EXTERNAL allowed", without, password + "\nsaslMechanisms: EXTERNAL", "EXTERNAL"},
		{"token", without, "saslTokenFile: " + fileWithText(t, "opaque"), "XOAUTH2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			x := &socketTrial{t: t, peer: newPeer(t)}
			start(t, tt.profile+section("connector", "host: localhost", "protocolFamily: IPv4", "port: "+port(x.peer.ln.Addr()),
				"sslProfile: p", "virtualHost: vhost:team", tt.attrs))
			tc := tls.Server(x.accept(), &tls.Config{Certificates: []tls.Certificate{pair}})
			x.peer.header(tc, amqp.HeaderSASL)
			x.peer.send(tc, amqp.FrameSASL, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"EXTERNAL", "ANONYMOUS", "PLAIN", "XOAUTH2"}})
			init, name := readSASL(t, tc).(*amqp.SASLInit), tc.ConnectionState().ServerName
			if string(init.Mechanism) != tt.want || init.Hostname.Set || name != "localhost" {
				t.Errorf("mechanism %s, SASL hostname %q, server name %q; want %s, none and localhost", init.Mechanism, init.Hostname.V, name, tt.want)
			}
		})
	}
}
