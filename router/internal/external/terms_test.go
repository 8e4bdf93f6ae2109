package external

import (
	"bytes"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

var (
	consumer   = &amqp.Source{DefaultOutcome: amqp.StateReleased}
	browser    = &amqp.Source{DistributionMode: "copy"}
	subscriber = &amqp.Source{DistributionMode: "copy", Capabilities: amqp.AppendSymbol(nil, "topic")}
	selective  = &amqp.Source{Filter: amqp.AppendValue(nil, amqp.Map{{
		Key: amqp.Symbol("jms-selector"), Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: "n > 2"},
	}})}

	artemisLimit = &amqp.Error{Condition: amqp.ErrCondInternalError, Description: "AMQ229200: Maximum Consumer Limit Reached on Queue"}
)

func TestTermsReachTheBrokerOrAreRefused(t *testing.T) {
	for _, c := range []struct {
		product Product
		asked   *amqp.Source
		want    string
	}{
		{artemis, consumer, ""},
		{artemis, subscriber, ""},
		{artemis, browser, "browsing"},
		{artemis, selective, "a selector"},
		{rabbit, consumer, ""},
		{rabbit, subscriber, ""},
		{rabbit, browser, "refused"},
		{rabbit, selective, "refused"},
	} {
		own := &amqp.Source{Address: amqp.Some("q")}
		a, refusal := c.product.Translate(amqp.Attach{Role: amqp.RoleReceiver, Source: own}, c.asked)
		got := "refused"
		if refusal == nil {
			got = Request(a.Source)
			if a.Source == own || a.Source.Address != own.Address || !bytes.Equal(a.Source.DefaultOutcome, c.asked.DefaultOutcome) {
				t.Errorf("%+v: %+v, want a copy of the autolink's source with the client's default outcome", c.asked, a.Source)
			}
		}
		if got != c.want {
			t.Errorf("%+v at %+v: %q, want %q", c.asked, c.product, got, c.want)
		}
	}
}

func TestAnAnswerMustConfirmTheTerms(t *testing.T) {
	for _, c := range []struct {
		asked, answer *amqp.Source
		serves        bool
	}{
		{nil, nil, true},
		{subscriber, consumer, true},
		{browser, browser, true},
		{browser, consumer, false},
		{selective, selective, true},
		{selective, consumer, false},
	} {
		if err := CheckAnswer(c.asked, c.answer); (err == nil) != c.serves {
			t.Errorf("%+v answered with %+v: error %v, want it to serve: %v", c.asked, c.answer, err, c.serves)
		}
	}
}

func TestBlameOfARefusal(t *testing.T) {
	refusal := func(condition amqp.Symbol) *amqp.Error { return &amqp.Error{Condition: condition} }
	for _, c := range []struct {
		err   *amqp.Error
		asked *amqp.Source // nil for a sender
		want  Blame
	}{
		{artemisLimit, consumer, OfLimit},
		{artemisLimit, selective, OfLimit},
		{refusal(amqp.ErrCondResourceLocked), consumer, OfLimit},
		{refusal(amqp.ErrCondResourceLimitExceeded), consumer, OfLimit},
		{refusal(amqp.ErrCondResourceLimitExceeded), nil, OfQueue},
		{refusal(amqp.ErrCondInvalidField), selective, OfClient},
		{refusal(amqp.ErrCondUnauthorizedAccess), browser, OfClient},
		{refusal(amqp.ErrCondUnauthorizedAccess), consumer, OfQueue},
		{refusal(amqp.ErrCondNotFound), selective, OfQueue},
		{refusal(amqp.ErrCondInternalError), browser, OfQueue},
	} {
		if got := artemis.BlameOf(c.err, c.asked != nil, c.asked); got != c.want {
			t.Errorf("%v for %+v: blame %d, want %d", c.err, c.asked, got, c.want)
		}
	}
}

func TestOnlyValidTermsReachTheBroker(t *testing.T) {
	own := amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{}}
	received := amqp.Raw{0, 0x53, amqp.CodeReceived, 0x45}
	if a, _ := artemis.Translate(own, &amqp.Source{DefaultOutcome: received}); a.Source.DefaultOutcome != nil {
		t.Errorf("the default outcome is %v", a.Source.DefaultOutcome)
	}
	if a, _ := artemis.Translate(own, &amqp.Source{Filter: queuelink.SelectorFilter("a = '\xff'")}); a != nil && a.Source.Filter != nil {
		t.Errorf("the filter is %v", a.Source.Filter)
	}
}

func TestTermsOfAnAutoLink(t *testing.T) {
	for _, c := range []struct {
		product                Product
		address                string
		need                   Need
		probed                 Node
		probes, queue, durable bool
	}{
		{artemis, "q", DurableQueue, Queue, true, true, false},
		{artemis, "q", AnyQueue, Topic, true, false, false},
		{artemis, "q", DurableQueue, Unknown, true, false, false},
		{artemis, "q", AsConfigured, Uninspected, false, false, false},
		{artemis, "news::q", DurableQueue, Uninspected, false, false, false},
		{rabbit, "/queue/q", DurableQueue, Uninspected, false, false, true},
		{rabbit, "/queue/q", AnyQueue, Uninspected, false, false, false},
		{rabbit, "/topic/key", DurableQueue, Uninspected, false, false, false},
		{other, "q", DurableQueue, Uninspected, false, false, false},
	} {
		own := amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(c.address)}, Target: &amqp.Target{}}
		s := c.product.Terms(own, c.need, c.probed).Source
		if s == own.Source || s.Capabilities.HasSymbol("queue") != c.queue || (s.Durable.V > 0) != c.durable || len(s.Outcomes.Symbols()) != 4 {
			t.Errorf("%+v: source %+v", c, s)
		}
		if got := c.product.ProbesFirst(c.need, c.address); got != c.probes {
			t.Errorf("%+v: probes first: %v", c, got)
		}
	}
}
