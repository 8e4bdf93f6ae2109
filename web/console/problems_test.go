package console

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"qdrouter/internal/problem"
)

func TestProblemsAreMergedAndBounded(t *testing.T) {
	routers := map[string]*polledRouter{"A": {}, "B": {}, "silent": {pollError: "timed out"}}
	for id, r := range routers {
		list := func(kind problem.Kind, severity problem.Severity, subject string) {
			r.problems = append(r.problems, problem.Listed{Problem: kind.New(severity, subject, "text"), Router: id})
		}
		for i := range 20 {
			list(problem.Configuration, problem.Info, fmt.Sprint(i))
		}
		list(problem.NoLeader, problem.Critical, "c")
		list(problem.RouterLost, problem.Critical, "gone")
	}
	rows := buildSnapshot("A", routers, map[string]*lastSeen{"gone": {}}, time.Now()).Problems
	if len(rows) != 1+maxProblemsOfKind || rows[0].Kind != "no-leader" || rows[maxProblemsOfKind].LeftOut != 40-maxProblemsOfKind {
		t.Errorf("got %+v, want no-leader once, and then the 40 mistakes of A and B, cut short", rows)
	}
}

func TestARefusedLoginIsASentence(t *testing.T) {
	for raw, want := range map[string]string{
		"Connection x closed due to: Condition('amqp:resource-limit-exceeded', 'user 'a' is not allowed')": "The router has refused the login: user 'a' is not allowed.",
		"Connection x disconnected: Condition('amqp:not-allowed'); use --sasl-username":                    "The router has refused the login: amqp:not-allowed.",
		"timed out": "timed out",
	} {
		if got := loginFailure(errors.New(raw), credentials{}); got != want {
			t.Errorf("%q is shown as %q, want %q", raw, got, want)
		}
	}
}
