package server

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckReadsQueueNamesAsTheBrokerDoes(t *testing.T) {
	deadLettersTo := func(to string) string { return section("queue", "name: q", "deadLetterAddress: "+to) }
	template := func(prefix string) string { return section("queueTemplate", "prefix: "+prefix) }
	brokers := section("broker", "name: a") + section("broker", "name: b")
	for _, tt := range []struct{ conf, warning string }{
		{deadLettersTo("/dead") + section("queue", "name: dead"), ""},
		{deadLettersTo("/dead/q") + template("dead."), ""},
		{deadLettersTo("dead-q") + template("dead-"), ""},
		{deadLettersTo("deadly") + template("dead"), "no queue 'deadly'"},
		{section("queue", "name: orders") + section("queue", "name: /orders"), "same address"},
		{brokers + section("queue", "name: orders", "broker: a") + section("queue", "name: /orders", "broker: b"), ""},
	} {
		remarks, err := Check(parse(t, listenerL+tt.conf))
		if err != nil || (len(remarks) == 0) != (tt.warning == "") || !strings.Contains(fmt.Sprint(remarks), tt.warning) {
			t.Errorf("%s\nwarnings %v, error %v, want %q", tt.conf, remarks, err, tt.warning)
		}
	}
}
