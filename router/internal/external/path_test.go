package external

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func TestChoosePaths(t *testing.T) {
	host := func(router, node, endpoint string) queuelink.Host {
		return queuelink.ExternalHost(router, "broker", false, node, endpoint, 0)
	}
	a, b, shard := host("A", "q", "x"), host("B", "q", "x"), host("C", "other", "x")
	for name, c := range map[string]struct {
		paths      []Path
		transacted bool
		want       string // the routers, and the omitted queues
	}{
		"none":                          {nil, true, "[] 0"},
		"the cheapest":                  {[]Path{{Host: a, Cost: 2, InUse: true}, {Host: b, Cost: 1}}, false, "[B] 0"},
		"no move at equal cost":         {[]Path{{Host: a}, {Host: b, InUse: true}}, false, "[B] 0"},
		"past a failure":                {[]Path{{Host: a, Failed: true, InUse: true}, {Host: b, Cost: 9}}, false, "[B] 0"},
		"the coordinator's at any cost": {[]Path{{Host: a}, {Host: b, Cost: 9, Coordinated: true, Failed: true}}, true, "[B] 0"},
		"each shard":                    {[]Path{{Host: a}, {Host: shard}, {Host: b, Coordinated: true}}, false, "[B C] 0"},
		"the coordinator's shard":       {[]Path{{Host: a}, {Host: shard}, {Host: b, Coordinated: true}}, true, "[B] 1"},
		"no shard has the coordinator":  {[]Path{{Host: a}, {Host: shard}}, true, "[A C] 0"},
		"one name at two endpoints":     {[]Path{{Host: a}, {Host: host("B", "q", "y")}}, false, "[A B] 0"},
		"unknown endpoints":             {[]Path{{Host: host("A", "q", "")}, {Host: host("B", "q", "")}}, false, "[A B] 0"},
	} {
		hosts, omitted := ChoosePaths(c.paths, c.transacted)
		var routers []string
		for _, h := range hosts {
			router, _ := h.Names()
			routers = append(routers, router)
		}
		if got := fmt.Sprint(routers, omitted); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestWithoutRepeats(t *testing.T) {
	host := func(router, node, endpoint string) queuelink.Host {
		return queuelink.ExternalHost(router, "broker", false, node, endpoint, 0)
	}
	a, alsoA, b, shard := host("A", "q", "x"), host("A", "q", "y"), host("B", "q", "z"), host("C", "other", "x")
	for name, c := range map[string]struct {
		paths []Path
		want  string
	}{
		"the cheapest":    {[]Path{{Host: a, Cost: 2}, {Host: b, Cost: 1}, {Host: shard, Cost: 3}}, "[B C]"},
		"the most queues": {[]Path{{Host: b}, {Host: a, Cost: 2}, {Host: alsoA, Cost: 2}}, "[A A]"},
		"the one in use":  {[]Path{{Host: a}, {Host: alsoA}, {Host: b, InUse: true}}, "[B]"},
		"past a failure":  {[]Path{{Host: a, Failed: true, InUse: true}, {Host: b, Cost: 9}}, "[B]"},
	} {
		var routers []string
		for _, p := range WithoutRepeats(c.paths) {
			routers = append(routers, p.router())
		}
		if got := fmt.Sprint(routers); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestPollPause(t *testing.T) {
	for _, c := range []struct {
		idle      time.Duration
		consumers int
		want      time.Duration
	}{{0, 1, 50 * time.Millisecond}, {5 * time.Second, 1, time.Second}, {time.Hour, 1, 3 * time.Second}, {0, 5000, time.Second}} {
		if got := PollPause(c.idle, c.consumers); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestWhichEndsMayRefuseAMessage(t *testing.T) {
	for condition, want := range map[amqp.Symbol]bool{
		amqp.ErrCondUnauthorizedAccess: true, amqp.ErrCondInternalError: true, amqp.ErrCondResourceLimitExceeded: true,
		amqp.ErrCondResourceDeleted: false, amqp.ErrCondDetachForced: false, queuelink.ErrLinkLost.Condition: false,
	} {
		end := EndOfSender(&amqp.Error{Condition: condition, Description: "why"})
		got := RefusalIn(end)
		if !queuelink.IsOutage(end) || (got != nil) != want || (want && (got.Condition != condition || got.Description != "why")) {
			t.Errorf("%s gives the end %v and the refusal %v", condition, end, got)
		}
	}
}
