package payload

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

const now = 1_000_000

func parse(t *testing.T, sent *amqp.Message, own bool) (m queue.Message) {
	t.Helper()
	if err := Parse(&m, sent.Append(nil), own, now, true); err != nil {
		t.Fatal(err)
	}
	return m
}

func annotation(key amqp.Symbol, value any) amqp.Map { return amqp.Map{{Key: key, Value: value}} }

func delivered(m *queue.Message) []byte {
	parts := DeliveryParts(m, now)
	return slices.Concat(parts[:]...)
}

// Every set of optional sections goes through every order of three changes.
func TestChangesKeepWhatTheSenderHasWritten(t *testing.T) {
	changes := []func(*queue.Message){
		func(m *queue.Message) { m.DeliveryCount++ },
		func(m *queue.Message) {
			m.Annotations = MergeAnnotations(m.Annotations, amqp.AppendValue(nil, annotation(releaseCountAnnotation, int64(1))))
		},
		func(m *queue.Message) {
			m.Annotations = MergeAnnotations(m.Annotations, amqp.AppendValue(nil, annotation("x-added", true)))
		},
		func(m *queue.Message) { m.Payload = WithTopic(m.Payload, "news") },
		func(m *queue.Message) { MarkDeadLetter(m, DeadLetter{From: &queue.Definition{Name: "q"}}) },
		func(m *queue.Message) { Replay(m, true) },
		UnmarkDeadLetter,
	}
	body, n := strings.Repeat("b", 2000), len(changes)
	for shape := range 1 << 6 {
		sent, wantOwn, wantGroup := &amqp.Message{Body: body}, "", uint64(0)
		if shape&1 != 0 {
			sent.Header = &amqp.Header{TTL: amqp.Some[uint32](50)}
		}
		if shape&2 != 0 {
			sent.DeliveryAnnotations = annotation("x-hop", true)
		}
		if shape&4 != 0 {
			sent.MessageAnnotations, wantOwn = annotation("x-own", "kept"), "kept"
		}
		if shape&8 != 0 {
			sent.MessageAnnotations = append(sent.MessageAnnotations, annotation(DeadLetterQueue, "forged")...)
		}
		if shape&16 != 0 {
			sent.Properties = &amqp.Properties{GroupID: amqp.Some("g")}
			wantGroup = GroupOf(sent.Append(nil))
		}
		for i := range n * n * n {
			m, order := parse(t, sent, shape&32 != 0), []int{i % n, i / n % n, i / n / n}
			queued, before := m.Payload, bytes.Clone(m.Payload)
			for _, c := range order {
				changes[c](&m)
				got := delivered(&m)
				s, err := amqp.WalkMessage(got, amqp.DepthApplicationProperties, true)
				hasTTL, _ := statesExpiry(got, &s)
				for rule, holds := range map[string]bool{
					"it is well-formed":                 err == nil,
					"it has its body":                   bytes.HasSuffix(got, []byte(body)),
					"it has its annotation":             annotationText(got, "x-own") == wantOwn,
					"it has its group":                  GroupOf(got) == wantGroup,
					"it has a ttl if it expires":        hasTTL == (m.Expires != 0),
					"it has no delivery annotations":    !s.DeliveryAnnotations.Present(),
					"the sender has not set its origin": OriginOf(got) != "forged",
					"it has no release count":           !bytes.Contains(got, []byte(releaseCountAnnotation)),
					"the queued payload is unchanged":   bytes.Equal(queued, before),
				} {
					if !holds {
						t.Fatalf("shape %06b, change %d of %v: want that %s", shape, c, order, rule)
					}
				}
			}
		}
	}
}

func TestDeliveryTimePrecedesDelay(t *testing.T) {
	for _, c := range []struct {
		at, after any
		want      int64
	}{
		{nil, nil, 0}, {nil, int32(5), now + 5}, {nil, 5.0, now + 5}, {nil, int64(-5), 0},
		{amqp.Timestamp(now + 9), int32(5), now + 9}, {int64(now - 1), int32(5), 0}, {int64(0), int32(5), now + 5},
	} {
		m := parse(t, &amqp.Message{MessageAnnotations: append(annotation(DeliveryTime, c.at), annotation(DeliveryDelay, c.after)...), Body: "m"}, true)
		if m.Due() != c.want {
			t.Errorf("%+v: got %d", c, m.Due())
		}
	}
}

func TestConsumerCannotSetTheBrokersAnnotations(t *testing.T) {
	for key, want := range map[amqp.Symbol]bool{"x-own": true, DeadLetterQueue: false, queue.DelayAnnotation: false, releaseCountAnnotation: false} {
		if got := ConsumerAnnotations(amqp.AppendValue(nil, annotation(key, "v"))) != nil; got != want {
			t.Errorf("%s is kept: got %v, want %v", key, got, want)
		}
	}
}

// QUEUE 7.14.
func TestLoopContinuesFromOneSubscription(t *testing.T) {
	takers := []string{"a", "b", "c"}
	for _, first := range takers {
		m := parse(t, &amqp.Message{Body: "m"}, true)
		for round := range 2 * maxPathTopics {
			MarkDeadLetter(&m, DeadLetter{From: &queue.Definition{Name: "q"}})
			EnterTopic(&m, "topic", takers, func(name string) string { return name })
			for _, s := range takers {
				if got, want := IsRepeat(m.Payload, s), round > 0 && s != first; got != want {
					t.Fatalf("round %d through %s: %s has a repeat: got %v, want %v", round, first, s, got, want)
				}
			}
			MarkDeadLetter(&m, DeadLetter{From: &queue.Definition{Name: first}})
		}
	}
}
