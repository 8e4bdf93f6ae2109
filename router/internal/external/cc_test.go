package external

import (
	"reflect"
	"slices"
	"testing"

	"qdrouter/amqp"
)

func TestReadCC(t *testing.T) {
	notes := func(v any) amqp.Raw { return described(amqp.CodeMessageAnnotations, entry(keyCC, v)) }
	cc, properties, body := notes(amqp.List{"a"}), described(amqp.CodeProperties, amqp.List{}), described(amqp.CodeValue, "x")
	found, unreadable := CC{Keys: []string{"a"}, HasBody: true}, CC{Unreadable: true, HasBody: true}
	for name, c := range map[string]struct {
		message []byte
		want    CC
	}{
		"none":         {slices.Concat(properties, body), CC{HasBody: true}},
		"in order":     {slices.Concat(cc, properties, body[:3]), found},
		"out of order": {slices.Concat(properties, cc, body), found},
		"repeated":     {slices.Concat(notes(amqp.List{}), cc, body), found},
		"no body yet":  {properties, CC{}},
		"cut short":    {cc[:8], CC{Unreadable: true}},
		"not a list":   {slices.Concat(notes("a"), body), unreadable},
		"not text":     {slices.Concat(notes(amqp.List{[]byte("a")}), body), unreadable},
		"too many":     {slices.Concat(notes(slices.Repeat(amqp.List{"a"}, MaxCC+1)), body), unreadable},
	} {
		if got := ReadCC(c.message); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestAddressOfCC(t *testing.T) {
	for target, want := range map[string]string{
		"/queues/q": "/queues/a%2Fb", "q": "/queues/a%2Fb", "/amq/queue/q": "/amq/queue/a%2Fb",
		"/exchanges/x": "/exchanges/x/a%2Fb", "/exchanges/x/key": "/exchanges/x/a%2Fb", "/topic/key": "/topic/a%2Fb",
	} {
		if got := AddressOfCC(target, "a/b"); got != want {
			t.Errorf("%s: %s, want %s", target, got, want)
		}
	}
}
