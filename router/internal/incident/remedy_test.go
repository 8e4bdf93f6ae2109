package incident

import (
	"cmp"
	"strings"
	"testing"

	"qdrouter/internal/problem"
)

func TestRemedyFitsTheError(t *testing.T) {
	for _, c := range []struct{ what, reason, want string }{
		{LinkRefused, "amqp:decode-error: invalid", "encoding"},
		{LinkRefused, "amqp:resource-limit-exceeded: maxQueues", "raise the limit"},
		{LinkRefused, "amqp:unauthorized-access: denied", "policy"},
		{ConnectionRefused, "amqp:unauthorized-access: " + problem.UnknownTokenKey + " 'k2'", "jwksFile"},
		{ConnectionRefused, "amqp:unauthorized-access: wrong password", "its settings, or the users file"},
		{ConnectionRefused, "SSL Failure: local error: tls: bad record MAC", "intermediate CAs"},
		{ConnectionRefused, "SSL Failure: remote error: tls: unknown certificate authority", "intermediate CAs"},
		{ConnectionRefused, "SSL Failure: remote error: tls: bad certificate", "intermediate CAs"},
		{ConnectionRefused, "SSL Failure: the client does not begin with TLS: 'PROXY TC'", "proxyProtocolFrom"},
	} {
		p := (&Failure{What: c.what, Reason: c.reason}).Problem("")
		if got := cmp.Or(p.Remedy, p.Kind.Describe().Remedy); !strings.Contains(got, c.want) {
			t.Errorf("%s, %s: %q, want %q", c.what, c.reason, got, c.want)
		}
	}
}

func TestProxyHeadersAreOneProblem(t *testing.T) {
	for _, start := range []string{`'PROXY TCP4 `, `'\x0d\x0a\x0d\x0a\x00\x0d\x0aQUIT`} {
		a, b := Failure{Reason: start + "1'"}, Failure{Reason: start + "2'"}
		if a.subject() != b.subject() {
			t.Errorf("%q and %q differ", a.subject(), b.subject())
		}
	}
}
