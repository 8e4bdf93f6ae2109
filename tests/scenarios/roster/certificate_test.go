package roster

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"strings"
	"testing"

	"qdrouter/security/certs/testca"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestSitesWithCertificates(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f, ca, dir := NewFleet(t, 1), testca.Authority(t, x509.Certificate{Subject: pkix.Name{CommonName: "CA"}}), t.TempDir()
		caFile, _ := ca.Write(t, dir, "ca")
		profile := func(name string) string {
			cert, key := ca.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}).Write(t, dir, name)
			return Section("sslProfile", Attributes{"name": "tls", "caCertFile": caFile, "certFile": cert, "privateKeyFile": key})
		}
		hub := f.Hubs[0]
		_, address, _ := strings.Cut(f.Addresses[0], "=")
		_, port, _ := net.SplitHostPort(address)
		hub.Sections[1] = Section("roster", Attributes{"sslProfile": "tls", "host": "127.0.0.1", "port": port}) + profile("hub1")
		uplink := Section("roster", Attributes{"sslProfile": "tls", "hubs": address})
		shop, unlisted := &Site{Router: Edge(t, "shop1", StoreSection(t), uplink, profile("till-7"))}, Edge(t, "shop2", uplink, profile("shop2"))
		f.Entries = map[string]string{"shop1": "user: CN=till-7; group: shops"}
		Start(hub, shop.Router, unlisted)
		f.MustApply(hub, withAll)
		expectTrade(hub, shop)
		f.Entries = map[string]string{"shop1": "group: shops", "shop2": "group: shops"} // an entry without a login admits nobody
		f.MustApply(hub, plainly)
		expectShutOut("shop1", hub)
		expectShutOut("shop2", hub)
		hub.AwaitLog("the roster has no site with the user 'CN=shop2'")
	})
}
