package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/config"
	"qdrouter/internal/testkit/issuertest"
	"qdrouter/router"
)

// identities are the group settings of each kind of client. Each has a vhost and listeners of its name at every router.
var identities = map[string]string{
	"admin":    `"sources": "*", "targets": "*", "managementScope": "network"`,
	"readonly": `"sources": "*", "targets": "*", "allowManagementChanges": false`,
	"viewer":   `"targets": "$management", "allowManagementChanges": false`,
	"limited":  `"sources": "limited/*", "targets": "limited/*"`,
	"none":     `"sources": "*", "targets": "*", "managementScope": "none"`,
	"local":    `"sources": "*", "targets": "*", "managementScope": "router"`,
	"acme":     `"sources": "*", "targets": "*"`, // a tenant
	"beta":     `"sources": "*", "targets": "*"`, // another
}

// guardedNetwork is interior routers A and B, and edge router E at A. The queues are at A. A link route at A leads the
// prefix "far" to a client listener of B.
type guardedNetwork map[string]*testServer

func identityListeners(brokerRole bool) string { return identitySections(brokerRole, "") }

// identitySections returns the vhosts and listeners of the identities. With the section of an issuer, only a token's groups claim restricts
// a client.
func identitySections(brokerRole bool, issuer string) string {
	const base = `"remoteHosts": "*", "allowDynamicSource": true, "allowAnonymousSender": true, "allowUserIdProxy": true, `
	conf := issuer
	for name, settings := range identities {
		groups := `"all": {"users": "*", ` + base + settings + "}"
		common := []string{"host: 127.0.0.1", "port: 0", "policyVhost: " + name, fmt.Sprint("multiTenant: ", name == "acme" || name == "beta")}
		if issuer != "" {
			groups = `"all": {"users": "*", ` + base + identities["admin"] + `}, "claimed": {"tokenGroups": "corp:claimed", ` + base + settings + "}"
			common = append(common, "tokenIssuer: corp", "authenticatePeer: no") // the routers' connectors have no token
		}
		conf += section("vhost", "hostname: "+name, "groups: {\n"+groups+"\n}")
		conf += section("listener", append(common, "name: "+name, "stripAnnotations: no")...)
		conf += section("listener", append(common, "name: "+name+"-web", "console: yes")...)
		if brokerRole {
			conf += section("listener", append(common, "name: "+name+"-broker", "role: broker")...)
		}
	}
	return conf + section("policy", "enableVhostPolicy: yes")
}

func newGuardedNetwork(t *testing.T) guardedNetwork { return newGuardedNetworkWith(t, "") }

func newGuardedNetworkWith(t *testing.T, issuer string) guardedNetwork {
	t.Helper()
	to := func(r *testServer, listener, role string) string {
		_, port, _ := net.SplitHostPort(r.Addr(listener).String())
		return section("connector", "name: to-"+listener, "host: 127.0.0.1", "port: "+port, "role: "+role)
	}
	b := start(t, section("router", "mode: interior", "id: B")+identitySections(false, issuer)+
		section("listener", "name: routers", "host: 127.0.0.1", "port: 0", "role: inter-router"))
	a := start(t, section("router", "mode: interior", "id: A")+identitySections(true, issuer)+
		to(b, "routers", "inter-router")+to(b, "admin", "route-container")+
		section("linkRoute", "prefix: far", "direction: in", "connection: to-admin", "delExternalPrefix: far/")+
		section("listener", "name: edges", "host: 127.0.0.1", "port: 0", "role: edge", "policyVhost: admin")+
		section("queue", "name: beta/orders")+waypointUser("beta/orders")+section("queue", "name: acme/orders")+section("queueTemplate", "prefix: beta/made"))
	e := start(t, section("router", "mode: edge", "id: E")+identitySections(false, issuer)+to(a, "edges", "edge"))
	n := guardedNetwork{"A": a, "B": b, "E": e}
	for from := range n {
		for _, agent := range []string{"_topo/0/A/$management", "_topo/0/B/$management", "_edge/E/$management"} {
			eventually(t, from+" reaches "+agent, func() bool {
				c := n.connect(t, from, "admin")
				defer c.close()
				// The reply is lost while the agent's router has no route back, so one attempt must not use up the deadline.
				attempt, cancel := context.WithTimeout(c.ctx, 5*time.Second)
				defer cancel()
				c.ctx = attempt
				return c.ask(addressed, agent, map[string]any{"operation": "GET-TYPES"}, nil).status == 200
			})
		}
	}
	eventually(t, "the link route is active", func() bool {
		c := n.connect(t, "A", "admin")
		defer c.close()
		return c.send(addressed, "far/$management", goamqp.NewMessage(nil)) == nil
	})
	return n
}

// hasAddress reports whether any router has an address configuration with the name.
func (n guardedNetwork) hasAddress(name string) bool {
	for _, r := range n {
		if slices.ContainsFunc(r.router.AddressConfigs(), func(c router.AddressConfig) bool { return c.Name == name }) {
			return true
		}
	}
	return false
}

// A guardedClient is a connection of one identity.
type guardedClient struct {
	t       *testing.T
	ctx     context.Context
	close   func()
	session *goamqp.Session
	replies *goamqp.Receiver
}

// token returns the token for a client of a router, or "" if that has no issuer.
func (n guardedNetwork) token(at string) string {
	if n[at].issuers.get("corp") == nil {
		return ""
	}
	return corpKey.Token("admin", time.Hour, issuertest.Claims{"groups": "claimed"})
}

func (n guardedNetwork) connect(t *testing.T, at, listener string) *guardedClient {
	t.Helper()
	var o goamqp.ConnOptions
	if token := n.token(at); token != "" {
		o.SASLType = goamqp.SASLTypeXOAUTH2("admin", token, 4096)
	}
	conn, err := n[at].client(listener, &o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	s, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &guardedClient{t: t, ctx: ctx, close: func() { conn.Close() }, session: s}
}

// A sendRoute is a way to tell the router where a message goes.
type sendRoute string

const (
	addressed sendRoute = "link address"
	anonymous sendRoute = "to field"
	annotated sendRoute = "annotation"
)

var sendRoutes = []sendRoute{addressed, anonymous, annotated}

var errNotAccepted = errors.New("not accepted")

// send returns nil if the message was accepted.
func (c *guardedClient) send(route sendRoute, to string, m *goamqp.Message) error {
	if m.Properties == nil {
		m.Properties = &goamqp.MessageProperties{}
	}
	target := ""
	switch route {
	case addressed:
		target = to
	case anonymous:
		m.Properties.To = &to
	case annotated:
		m.Properties.To, m.Annotations = new("limited/harmless"), goamqp.Annotations{"x-opt-qd.to": to}
	}
	sender, err := c.session.NewSender(c.ctx, target, nil)
	if err != nil {
		return err
	}
	defer sender.Close(c.ctx)
	receipt, err := sender.SendWithReceipt(c.ctx, m, nil)
	if err != nil {
		return err
	}
	switch state, err := receipt.Wait(c.ctx); state := state.(type) {
	case *goamqp.StateAccepted:
		return nil
	case *goamqp.StateRejected:
		return state.Error
	default:
		return errors.Join(errNotAccepted, err)
	}
}

// An agentReply has the status of a reply, or the error with which the request was refused.
type agentReply struct {
	status int
	text   string // the description and the body
	err    error
}

func (r agentReply) refused() bool { return r.status == 403 || unauthorized(r.err) }

func unauthorized(err error) bool {
	return err != nil && strings.Contains(err.Error(), "amqp:unauthorized-access")
}

func (c *guardedClient) ask(route sendRoute, agent string, properties map[string]any, body any) agentReply {
	c.t.Helper()
	if c.replies == nil {
		var err error
		if c.replies, err = c.session.NewReceiver(c.ctx, "", &goamqp.ReceiverOptions{DynamicAddress: true}); err != nil {
			c.t.Fatal(err)
		}
	}
	if body == nil {
		body = map[string]any{}
	}
	m := &goamqp.Message{Properties: &goamqp.MessageProperties{ReplyTo: new(c.replies.Address())}, ApplicationProperties: properties, Value: body}
	if err := c.send(route, agent, m); err != nil {
		return agentReply{err: err}
	}
	reply, err := c.replies.Receive(c.ctx, nil)
	if err != nil {
		return agentReply{err: err}
	}
	status, _ := reply.ApplicationProperties["statusCode"].(int32)
	return agentReply{status: int(status), text: fmt.Sprint(reply.ApplicationProperties["statusDescription"], " ", reply.Value)}
}

// request returns the properties of a request. more are further names and values.
func request(operation, entityType string, more ...string) map[string]any {
	p := map[string]any{"operation": operation}
	if key := "type"; entityType != "" {
		if operation == "QUERY" {
			key = "entityType"
		}
		p[key] = config.LongName(entityType)
	}
	for i := 0; i < len(more); i += 2 {
		p[more[i]] = more[i+1]
	}
	return p
}

// console logs an identity in, and returns nil if it is refused.
func (n guardedNetwork) console(t *testing.T, at, identity string) *consoleUser {
	t.Helper()
	v := n[at].visit(identity + "-web")
	v.t = t
	switch status, answer := v.request("login", fmt.Sprintf(`{"token": %q}`, n.token(at))); status {
	case 403:
		return nil
	case 200:
		t.Cleanup(func() { v.request("logout", "{}") })
	default:
		t.Fatalf("console of %s: %d %s", identity, status, answer)
	}
	return v
}

func (v *consoleUser) manage(at, operation, entityType, name string, attributes map[string]any) (status int, answer string) {
	v.t.Helper()
	body, err := json.Marshal(map[string]any{"router": at, "operation": operation, "type": entityType, "name": name, "attributes": attributes})
	if err != nil {
		v.t.Fatal(err)
	}
	return v.request("manage", string(body))
}
