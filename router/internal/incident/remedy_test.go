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
		{ConnectionRefused, "amqp:unauthorized-access: wrong password", "its settings"},
	} {
		p := (&Failure{What: c.what, Reason: c.reason}).Problem("")
		if got := cmp.Or(p.Remedy, p.Kind.Describe().Remedy); !strings.Contains(got, c.want) {
			t.Errorf("%s, %s: %q, want %q", c.what, c.reason, got, c.want)
		}
	}
}
