package payload

import (
	"reflect"
	"testing"

	"qdrouter/amqp"
)

func withProperties(properties amqp.Map) []byte {
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, ApplicationProperties: properties, BodyKind: amqp.BodyValue, Body: "body"}).Append(nil)
}

func TestAsRetainedSetsOneMarkAndKeepsTheRest(t *testing.T) {
	key, mark := amqp.MapEntry{Key: "key", Value: "v"}, amqp.MapEntry{Key: retainedProperty, Value: true}
	for _, properties := range []amqp.Map{{key}, {mark, key}, {{Key: retainedProperty, Value: false}, key}} {
		m, err := amqp.DecodeMessage(AsRetained(withProperties(properties)))
		if err != nil || !reflect.DeepEqual(m.ApplicationProperties, amqp.Map{key, mark}) || m.Body != "body" || !m.Header.Durable {
			t.Errorf("%v: got %+v, %v", properties, m, err)
		}
	}
}

func TestOnlyTrueDeletes(t *testing.T) {
	for value, want := range map[any]bool{true: true, "true": true, false: false, "false": false, "": false, uint8(1): false, nil: false} {
		if got := Deletes(withProperties(amqp.Map{{Key: deleteProperty, Value: value}})); got != want {
			t.Errorf("%#v: got %t", value, got)
		}
	}
}

func TestAsLiveRemovesTheMarkAndReadsTheRest(t *testing.T) {
	key, mark, deletion := amqp.MapEntry{Key: "key", Value: "v"}, amqp.MapEntry{Key: retainedProperty, Value: true}, amqp.MapEntry{Key: deleteProperty, Value: true}
	for name, tt := range map[string]struct {
		properties        amqp.Map
		hasValue, deletes bool
	}{
		"no properties":       {nil, false, false},
		"a value":             {amqp.Map{key}, true, false},
		"a null key":          {amqp.Map{{Key: "key"}}, false, false},
		"a repeated property": {amqp.Map{{Key: "key"}, key}, false, false},
		"a marked value":      {amqp.Map{mark, key}, true, false},
		"a deletion":          {amqp.Map{deletion, key}, true, true},
	} {
		live, got := AsLive(withProperties(tt.properties), "key")
		_, wasMarked := tt.properties.Get(retainedProperty)
		if want := (Retention{Key: "key", HasValue: tt.hasValue, Deletes: tt.deletes, IsMarked: wasMarked}); got != want || applicationProperty(live, retainedProperty) != nil {
			t.Errorf("%s: got %+v and the payload %q", name, got, live)
		}
	}
}
