package incident

import (
	"regexp"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/base/release"
	"qdrouter/internal/problem"
)

// Problem returns a result of [Occurred] as an entry of the list of problems. tenant is that of the
// peer. The severity is Normal if a detector reports the condition instead.
func (f *Failure) Problem(tenant address.Space) problem.Problem {
	kind, severity := f.classify()
	who := problem.Peer{Host: f.Host, Container: f.Container, User: f.User}
	p := kind.New(severity, f.subject(), "%s", problem.FailureText(f.What, who, f.Address, f.Reason))
	p.Address, p.Owner, p.Connection, p.Count = f.Address, string(tenant), f.ConnectionID, f.Count
	switch f.What {
	case DuplicateRouter:
		p.Subject, p.Text = f.Container, problem.Capitalize(f.Reason)
	case SlowConsumer:
		p.Text = "Consumer " + who.String() + " of " + f.Address + strings.TrimPrefix(f.Reason, "the consumer")
	case MessagesDropped:
		if who == (problem.Peer{}) {
			p = p.Of(f.Address)
		}
	case LinkRefused:
		p.Address = tenant.Full(address.Plain(f.Address))
		p.Remedy = RemedyFor(f.Reason)
		if f.Host == problem.EmbeddedHost {
			p.Remedy = "restore that address or the path to it, or correct the setting that names it"
		}
	default:
		explain(&p, f.Reason)
	}
	return p
}

const (
	proxyHeader = "; that is a load balancer's PROXY header"
	proxyRemedy = "add the load balancer to the listener's proxyProtocolFrom, or turn its PROXY protocol off"
	chainRemedy = "check that certFile has the intermediate CAs and the host's name, and that the client trusts the root CA"
)

// obscureReasons explains errors whose wording is that of 1.19 (CFG R2) or of a library.
var obscureReasons = []struct{ part, meaning, remedy string }{
	{`'AMQP\x00\x00\x09\x01`, "; the client speaks AMQP 0-9-1", "use a library for AMQP 1.0"},
	{`'\x0d\x0a\x0d\x0a\x00\x0d\x0aQ`, proxyHeader, proxyRemedy},
	{`'PROXY `, proxyHeader, proxyRemedy},
	{"remote error: tls: unknown certificate", "; the client has refused the router's certificate", chainRemedy},
	{"remote error: tls: bad certificate", "; the client has refused the router's certificate", chainRemedy},
	// OpenSSL does not encrypt its alert, as TLS 1.3 requires.
	{"SSL Failure: local error: tls: bad record MAC", "; the client has probably refused the router's certificate", chainRemedy},
	{release.UpgradeStep, "", problem.UpgradeRemedy},
	{problem.UnlistedSite, "", "if the site is yours and is not retired, add its line to the shared file, and run qdmanage apply"},
	{"wrong password", "", "if the client is yours, correct its settings, or the users file of this router"},
	{problem.UnknownTokenKey, "",
		"if the provider has a new signing key, update the jwksFile of the tokenIssuer, or check its jwksUrl; otherwise correct the client's token"},
}

// explain adds the meaning and remedy of an obscure reason.
func explain(p *problem.Problem, reason string) {
	for _, o := range obscureReasons {
		if strings.Contains(reason, o.part) {
			p.Text, p.Remedy = p.Text+o.meaning, o.remedy
			return
		}
	}
}

// RemedyFor returns the remedy for a link or message that is refused for a reason, which starts
// with the error condition. It returns "" where the address or the policy may be at fault, as the
// remedy of the kind assumes.
func RemedyFor(reason string) string {
	if strings.HasPrefix(reason, problem.SiteNameRule) {
		return "rename it at the site, or give it waypoint: no if only the site's own clients use it"
	}
	switch condition, _, _ := strings.Cut(reason, ": "); amqp.Symbol(condition) {
	case amqp.ErrCondDecodeError:
		return "correct the client's encoding: a message must consist of AMQP 1.0 sections"
	case amqp.ErrCondResourceLimitExceeded:
		return "free what has reached its limit, or raise the limit"
	case amqp.ErrCondInvalidField, amqp.ErrCondNotImplemented, amqp.ErrCondMessageSizeExceeded:
		return "correct what the error names in the client"
	}
	return ""
}

func (f *Failure) classify() (problem.Kind, problem.Severity) {
	switch f.What {
	case ConnectorFailed:
		return problem.ConnectorDown, problem.Normal
	case DuplicateRouter:
		return problem.DuplicateRouter, problem.Critical
	case MessagesRefused:
		return problem.MessageMemory, problem.Critical
	case MessagesDropped:
		return problem.MessagesDropped, problem.Critical
	case ConsumerNotResumed:
		return problem.Irregular, problem.Warning
	case TopicBypassed:
		return problem.Irregular, problem.Info
	case SlowConsumer:
		return problem.ConsumerSlow, problem.Warning
	case ConnectionRefused:
		if f.Container == "" { // anybody who reaches the port can cause it
			return problem.HandshakeFailed, problem.Info
		}
		return problem.ConnectionRefused, problem.Warning
	// Some refusals are routine: a bridge reports its own state, a tool may ask for a router that
	// has gone, and consumers may compete for an exclusive resource.
	case LinkRefused:
		if f.Host == problem.EmbeddedHost || access.NamesAgent(f.Address) || strings.HasPrefix(f.Reason, string(amqp.ErrCondResourceLocked)) {
			return problem.LinkRefused, problem.Info
		}
		return problem.LinkRefused, problem.Warning
	}
	return problem.ConnectionFailed, problem.Info
}

// subject returns the key by which the problem list merges repeated failures. It omits ports, times
// and generated container ids.
func (f *Failure) subject() string {
	who := problem.Peer{Host: HostOnly(f.Host), User: f.User}
	if !looksGenerated(f.Container) {
		who.Container = f.Container
	}
	return strings.TrimSpace(problem.LinkSubject(f.Direction, f.Address)+" "+who.String()) + ": " + incidentals.ReplaceAllString(f.Reason, "…")
}

// incidentals matches the times, ephemeral ports and contents of a PROXY header in a reason.
var incidentals = regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+|:\d+->|('PROXY |\\x0aQUIT).*`)
