package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBadTopicSettingsAreRefusedWithTheirLine(t *testing.T) {
	for _, tt := range []struct{ text, line, want string }{
		{"topic {\n name: a\n subscriptionExpirySeconds: -1\n}", ":3", "subscriptionExpirySeconds"},
		{"topic {\n name: a\n slowSubscriberPolicy: wait\n}", ":3", "slowSubscriberPolicy"},
		{"topic {\n name: a\n slowSubscriberPolicy: drop\n flowStopCount: 5\n}", ":4", "flowStopCount has no effect"},
		{"topic {\n name: a\n retain: yes\n}", ":3", "retain needs a lastValueKey"},
		{"topicTemplate {\n prefix: a\n lastValueKey: k\n retain: yes\n slowSubscriberPolicy: drop\n}", ":4", "drop would lose values"},
		{"topic {\n name: a\n lastValueKey: k\n retain: yes\n limitPolicy: ring\n}", ":4", "ring would lose values"},
		{"topic {\n name: a.*\n}", ":2", "cannot be the address"},
		{"queue {\n name: a\n}\ntopic {\n name: a\n}", ":5", "name"},
		{"queueTemplate {\n prefix: a.b\n}\ntopicTemplate {\n prefix: a/b\n}", ":5", "either a queue or a topic"},
		{"topic {\n name: a\n}\nsubscription {\n name: s\n topic: b\n}", ":6", "no topic 'b'"},
		{"queue {\n name: a\n}\nsubscription {\n name: s\n topic: a\n}", ":6", "no topic 'a'"},
		{"topic {\n name: a\n}\nsubscription {\n name: a::s\n durable: no\n}", ":6", "durable cannot be set"},
		{"topicTemplate {\n prefix: a\n}\nsubscription {\n name: s\n topic: a" + strings.Repeat(".*", 32) + "\n}", ":6", "at most 32 words"},
		{"topicTemplate {\n prefix: a\n}\nsubscription {\n name: s\n topic: a.*/b\n}", ":6", "no wildcard may precede its first slash"},
		{"broker {\n name: x\n}\nbroker {\n name: y\n}\ntopicTemplate {\n prefix: a\n broker: x\n}\ntopic {\n name: a.z\n broker: y\n}\n" +
			"subscription {\n name: s\n topic: a.*\n broker: x\n}", ":17", "would miss the messages of the topic 'a.z'"},
		{"broker {\n name: x\n}\nbroker {\n name: y\n}\ntopicTemplate {\n prefix: a\n broker: x\n}\ntopicTemplate {\n prefix: a.z\n broker: y\n}\n" +
			"subscription {\n name: s\n topic: a.*\n broker: x\n}", ":17", "would miss the messages of the topicTemplate 'a.z'"},
		{"topic {\n name: a\n}\nsubscription {\n name: s\n}", ":4", "needs a topic"},
		{"topic {\n name: a\n}\nsubscription {\n name: b::s\n topic: a\n}", ":5", "cannot name a subscription"},
		{"topic {\n name: a\n}\nsubscription {\n name: a::s\n selector: n >\n}", ":6", "selector"},
		{"topic {\n name: a\n}\nsubscription {\n name: a::s\n}\nsubscription {\n name: s\n topic: a\n}", ":8", "name"},
	} {
		path := filepath.Join(t.TempDir(), "router.conf")
		if err := os.WriteFile(path, []byte(tt.text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path); err == nil || !strings.Contains(err.Error(), "router.conf"+tt.line) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s\ngot %v, want line %s and %q", tt.text, err, tt.line, tt.want)
		}
	}
}

func TestDeclaredWildcardNeedsItsNestedTemplatesAtItsBroker(t *testing.T) {
	for _, tt := range []struct{ atX, atY, wildcard, missed string }{
		{"a a.b", "a.b.c", "a.#", "a.b.c"},
		{"a a.b.c", "a.b a.b.c.d", "a.b.c.#", "a.b.c.d"},
		{"a", "a.*.c", "a.#", "a.*.c"},
		{"a a.b.c", "a.b", "a.b.c.#", ""},
		{"a a.b", "a.b", "a.#", "a.b"}, // either broker may become its primary
		{"*.a", "b", "*.a.*", "b"},
		{"a-", "*.b", "a-c.#", "*.b"},
		{"a.*.c", "a", "a.#.c", "a"},
		{"a.*.c", "a", "a.b.c.*", ""},
		{"a.*.c", "*", "a.*.c", ""},
		{"a", "a", "a.#", ""},
		{"a", "*", "a.#", ""},
		{"a", "a.b", "a.c.#", ""},
	} {
		text := "broker {\n name: x\n}\nbroker {\n name: y\n}\nsubscription {\n name: s\n topic: " + tt.wildcard + "\n broker: x\n}\n"
		for broker, prefixes := range map[string]string{"x": tt.atX, "y": tt.atY} {
			for prefix := range strings.FieldsSeq(prefixes) {
				text += "topicTemplate {\n prefix: " + prefix + "\n broker: " + broker + "\n}\n"
			}
		}
		path := filepath.Join(t.TempDir(), "router.conf")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Load(path)
		if (err == nil) != (tt.missed == "") || (err != nil && !strings.Contains(err.Error(), "miss the messages of the topicTemplate '"+tt.missed+"'")) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
