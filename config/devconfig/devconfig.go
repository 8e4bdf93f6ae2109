// Package devconfig builds the configuration of a development router, for qdrouterd --dev and package servertest.
package devconfig

import (
	"cmp"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"qdrouter/config"
)

// The names of the listeners.
const (
	Clients = "clients"
	Console = "console"
)

// TopicPrefix is the first word of the addresses that are topics. All others are queues.
const TopicPrefix = "topic"

// Options are the settings of a development router. A port of 0 selects a free one.
type Options struct {
	Host        string // "" = loopback
	Port        int
	Console     bool
	ConsolePort int
	DataDir     string // "" = queues are in memory
}

// New returns the configuration. As with [config.Parse], the result is not nil after an error.
func New(o Options) (*config.Config, error) {
	if !utf8.ValidString(o.DataDir) { // JSON would name another directory
		return new(config.Config), fmt.Errorf("the name of the data directory %q is not valid UTF-8", o.DataDir)
	}
	type attrs = map[string]any
	listener := func(name string, port int, mechanisms string) attrs {
		return attrs{"name": name, "host": cmp.Or(o.Host, "127.0.0.1"), "port": port, "saslMechanisms": mechanisms, "console": name == Console,
			"managers": "*", "allowUserIdProxy": true}
	}
	broker := attrs{}
	if o.DataDir != "" {
		broker["dataDir"] = o.DataDir
	}
	sections := [][2]any{
		{"router", attrs{"id": "dev", "mode": "standalone"}},
		{"log", attrs{"module": "DEFAULT", "enable": "warning+"}},
		{"broker", broker},
		{"queueTemplate", attrs{"prefix": "*"}},
		{"topicTemplate", attrs{"prefix": TopicPrefix}},
		{"listener", listener(Clients, o.Port, "ANONYMOUS PLAIN")},
	}
	if o.Console { // without PLAIN, because a password that is never wrong would admit any web page
		sections = append(sections, [2]any{"listener", listener(Console, o.ConsolePort, "ANONYMOUS")})
	}
	text, _ := json.Marshal(sections) // it has only strings, numbers and booleans
	return config.Parse("development configuration", config.FormatJSON, text)
}
