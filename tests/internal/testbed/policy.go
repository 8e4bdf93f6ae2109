package testbed

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/issuertest"
	"qdrouter/tests/internal/client"
)

// BothLists returns the policy settings that allow the same items as sources and as targets.
func BothLists(setting, items string) string {
	return fmt.Sprintf(`"source%s": %q, "target%s": %q`, setting, items, setting, items)
}

// LoginAs is DialAs for a user, whose password is its name.
func LoginAs(t *Simulation, port int, user, id string, options ...func(*amqp.Open)) *client.Conn {
	t.Helper()
	return LoginWith(t, port, user, user, id, options...)
}

// LoginWith is LoginAs with any password or token.
func LoginWith(t *Simulation, port int, user, password, id string, options ...func(*amqp.Open)) *client.Conn {
	t.Helper()
	socket, err := t.Dial(port)
	if err != nil {
		t.Fatal(err)
	}
	login := &amqp.SASLInit{Mechanism: "PLAIN", InitialResponse: amqp.Some([]byte("\x00" + user + "\x00" + password))}
	socket.Write(amqp.AppendFrame(amqp.HeaderSASL[:], amqp.FrameSASL, 0, login))
	io.CopyN(io.Discard, socket, int64(len(amqp.HeaderSASL)))
	for range 2 { // the mechanisms and the outcome
		var start [amqp.FrameHeaderSize]byte
		io.ReadFull(socket, start[:])
		header, _, _ := amqp.ParseFrameHeader(start[:], client.MaxFrameSize)
		io.CopyN(io.Discard, socket, int64(header.Size)-amqp.FrameHeaderSize)
	}
	return client.OpenConn(t, socket, id, options...)
}

// WithUsers adds a listener for alice and bob, and returns its port.
func (r *Router) WithUsers(vhost string) int {
	path := filepath.Join(r.T.TempDir(), "users")
	if err := os.WriteFile(path, []byte("alice:alice\nbob:bob\n"), 0o600); err != nil {
		r.T.Fatal(err)
	}
	r.Settings = client.Attributes{"usersFile": path}
	return r.Listen(client.Attributes{"authenticatePeer": "yes", "saslMechanisms": "PLAIN", "policyVhost": vhost})
}

var VhostPolicy = Section("policy", client.Attributes{"enableVhostPolicy": "yes"}) + RouterVhost("$default", BothLists("s", "*"))

// Group adds a vhost with the given rights to a router that has VhostPolicy, and returns the port of a listener for it.
func (r *Router) Group(name, role, rights string) int {
	r.Sections = append(r.Sections, RouterVhost(name, rights))
	return r.Listen(client.Attributes{"role": role, "policyVhost": name})
}

// TenantsAgent attaches to the management agent from a multi-tenant listener.
func TenantsAgent(t *Simulation, s *client.Session) *client.Agent {
	a := &client.Agent{T: t, Requests: s.Sender(client.Named, "_local/$management"), Replies: s.DynamicReceiver()}
	a.Replies.AcceptAll()
	return a
}

// ExpectChargedToAcme checks that a queue counts towards the quotas of the tenant acme.
func ExpectChargedToAcme(t *Simulation, r *Router, queue string) {
	t.Helper()
	row, err := r.Agent(t).Call("READ", "queue", queue, nil)
	if owner, _ := row.Get("chargedTo"); err != nil || owner != `the queues of "acme/"` {
		t.Errorf("the queue %s is charged to %v: %v", queue, owner, err)
	}
}

const AnyAddress = `"sources": "*", "targets": "*"`

// LimitedPolicy returns a policy with the vhost "limited", which is the last section.
func LimitedPolicy(limits string) []string {
	return []string{Section("policy", client.Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", AnyAddress), RouterVhost("limited", AnyAddress+", "+limits)}
}

// RouterVhost returns a policy with the given rights, and with those that every edge router needs.
func RouterVhost(name, rights string) string {
	return Section("vhost", client.Attributes{"hostname": name, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "allowAnonymousSender": true, "allowDynamicSource": true, "allowUserIdProxy": true, ` + rights + `}
    }`})
}

// RestrictingHub returns an interior router, and the port for edge routers that may use only the names below "site".
func RestrictingHub(t *Simulation, sections ...string) (hub *Router, port int) {
	hub = Interior(t, "H", append(sections, Section("policy", client.Attributes{"enableVhostPolicy": "yes"}),
		RouterVhost("$default", `"sources": "*", "targets": "*"`),
		RouterVhost("sites", `"sources": "site/*, _$qd.*, E, A", "targets": "site/*, _$qd.*", "managementScope": "none"`))...)
	return hub, hub.Listen(client.Attributes{"role": "edge", "policyVhost": "sites"})
}

var ProviderKey = issuertest.NewKey("k1")

// TokenFor returns a token that is signed with [ProviderKey].
func TokenFor(user string, lifetime time.Duration, groups ...string) string {
	return ProviderKey.Token(user, lifetime, issuertest.Claims{"groups": groups})
}

// ClaimedVhost returns a vhost without users, whose groups the claims of an issuer select: "apps" has the rights, and "admins" may use any address.
func ClaimedVhost(name, issuer, rights string) string {
	const common = `"remoteHosts": "*", "allowAnonymousSender": true, "allowDynamicSource": true, "allowUserIdProxy": true, `
	group := func(claim, rights string) string {
		return `"` + claim + `": {"tokenGroups": "` + issuer + ":" + claim + `", ` + common + rights + "}"
	}
	return Section("vhost", client.Attributes{"hostname": name, "groups": "{\n" + group("apps", rights) + ", " + group("admins", AnyAddress) + "\n}"})
}

const Tenant = "acme"
