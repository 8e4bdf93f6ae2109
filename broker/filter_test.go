package broker

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/selector"
)

func TestSelectorIsTheFilterThatIsKept(t *testing.T) {
	set := func(descriptor, value any) amqp.Raw {
		return amqp.AppendValue(nil, amqp.Map{
			{Key: amqp.Symbol("other"), Value: amqp.Described{Descriptor: amqp.Symbol("x:other"), Value: "x"}},
			{Key: amqp.Symbol("jms-selector"), Value: amqp.Described{Descriptor: descriptor, Value: value}},
		})
	}
	m := &queue.Message{Payload: (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "colour", Value: "red"}}, Body: "x"}).Append(nil)}
	for _, descriptor := range []any{selector.Filter, selector.FilterCode} {
		for text, want := range map[string]bool{"colour = 'red'": true, "colour = 'blue'": false} {
			kept, _, _ := queuelink.SplitFilters(set(descriptor, text))
			f, err := newFilter(new(queue.State), kept)
			if err != nil || f == nil || f.match(m) != want {
				t.Errorf("%v %s: error %v, want %v", descriptor, text, err, want)
			}
			if v, _ := kept.Value(); len(v.(amqp.Map)) != 1 {
				t.Errorf("kept %v", v)
			}
		}
		if _, err := newFilter(nil, set(descriptor, "colour =")); err == nil || err.Condition != amqp.ErrCondInvalidField {
			t.Errorf("a wrong selector: %v", err)
		}
	}
	for name, filters := range map[string]amqp.Raw{"unknown filter": set(amqp.Symbol("x:unknown"), "x"), "empty selector": set(selector.Filter, " ")} {
		if match, err := newFilter(nil, filters); match != nil || err != nil {
			t.Errorf("%s: has a test: %v, error %v; want neither", name, match != nil, err)
		}
	}
}
