package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/config"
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

func TestDiscardLoopsAreReported(t *testing.T) {
	queue := func(name string, attrs ...string) string { return section("queue", append(attrs, "name: "+name)...) }
	for _, tt := range []struct{ conf, warning, refusal string }{
		{conf: queue("a", "expiryAddress: /a"), warning: ":2: queue expiryAddress: a: it names the queue itself"},
		{conf: queue("a", "deadLetterAddress: a"), warning: ":2: queue deadLetterAddress: a: it names the queue itself"},
		{conf: queue("a", "deadLetterAddress: b") + queue("b", "deadLetterAddress: a"), warning: "('a' -> 'b' -> 'a')"},
		{conf: queue("a", "expiryAddress: b", "maxTtl: 1") + queue("b", "expiryAddress: a"), warning: "('a' -> 'b' -> 'a')"},
		{conf: queue("a", "expiryAddress: a", "defaultTtl: 1"), refusal: ":2: queue expiryAddress: it names the queue itself"},
		{conf: queue("a", "expiryAddress: b", "maxTtl: 1") + queue("b", "expiryAddress: a", "defaultTtl: 1"), refusal: ":2: queue expiryAddress: messages would expire endlessly"},
		{conf: section("topic", "deadLetterAddress: a", "name: a"), refusal: ":2: topic deadLetterAddress: it names the topic itself"},
		{conf: queue("work", "deadLetterAddress: retry") + queue("retry", "expiryAddress: work", "defaultTtl: 1000")}, // a consumer is part of the loop
	} {
		path := filepath.Join(t.TempDir(), "router.conf")
		if err := os.WriteFile(path, []byte(tt.conf+listenerL), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Load(path)
		if (err == nil) != (tt.refusal == "") || !strings.Contains(fmt.Sprint(err), tt.refusal) {
			t.Errorf("%s\nerror %v, want %q", tt.conf, err, tt.refusal)
		}
		if err != nil {
			continue
		}
		if remarks, err := Check(cfg); err != nil || (len(remarks) == 0) != (tt.warning == "") || !strings.Contains(fmt.Sprint(remarks), tt.warning) {
			t.Errorf("%s\nwarnings %v, error %v, want %q", tt.conf, remarks, err, tt.warning)
		}
	}
}

func TestRequestsAreCheckedForDiscardLoops(t *testing.T) {
	r := start(t, listenerL+section("queue", "name: a", "expiryAddress: b", "defaultTtl: 1000"))
	r.manage("create --type queue --name c deadLetterAddress=c")
	r.awaitLog("The queue broker/c: deadLetterAddress: it names the queue itself")
	r.manage("create --type topic --name news")
	for _, tt := range []struct{ args, want string }{
		{"create --type queue --name b expiryAddress=a maxTtl=1000", "endlessly"},
		{"update --type queue --name a expiryAddress=a", "names the queue itself"},
		{"create --type topic --name other expiryAddress=other", "names the topic itself"},
		{"update --type topic --name news expiryAddress=news", "names the topic itself"},
	} {
		if got := r.manage(tt.args); !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s, want %q", tt.args, got, tt.want)
		}
	}
}
