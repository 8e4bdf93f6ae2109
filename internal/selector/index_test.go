package selector

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/internal/testkit/testsize"
)

// A generator makes selectors and messages from few names and values, so that many of them match.
type generator struct{ *rand.Rand }

func oneOf[T any](g generator, all ...T) T { return all[g.IntN(len(all))] }

var someUUID = amqp.UUID{1, 2, 3}

func (g generator) name() string {
	if g.IntN(3) > 0 {
		return fmt.Sprint("p", g.IntN(12))
	}
	return oneOf(g, "JMSCorrelationID", "JMSMessageID", "amqp.correlation_id", "JMSType", "JMSPriority", "JMSDeliveryMode", "amqp.durable",
		"JMSXDeliveryCount", "JMSRedelivered", "JMSExpiration", "amqp.ttl", "JMSTimestamp")
}

func (g generator) literal() string {
	return oneOf(g, "0", "-0.0", "1", "1.0", "4", "2.5", "9007199254740993", "9007199254740992.0", "TRUE", "FALSE", "''", "'a'", "'1'", "'PERSISTENT'",
		"'ID:a'", "'ID:AMQP_NO_PREFIX:a'", "'ID:AMQP_STRING:a'", "'ID:AMQP_STRING:ID:AMQP_STRING:a'", "'ID:AMQP_STRING:ID:AMQP_ULONG:1'", "'ID:AMQP_ULONG:1'",
		"'ID:AMQP_BINARY:61'", "'01020300-0000-0000-0000-000000000000'", "'ID:AMQP_UUID:01020300-0000-0000-0000-000000000000'")
}

func (g generator) condition(depth int) string {
	if depth > 0 && g.IntN(3) > 0 {
		return fmt.Sprintf("%s(%s %s %s)", oneOf(g, "", "", "", "NOT "), g.condition(depth-1), oneOf(g, "AND", "OR"), g.condition(depth-1))
	}
	n, a, b := g.name(), g.literal(), g.literal()
	return oneOf(g, n+" = "+a, n+" = "+a, a+" = "+n, n+" IN ("+a+", "+b+", "+a+")", n+" IN ("+a+", "+b+")", n, n+" <> "+a, n+" IS NULL",
		n+" NOT IN ("+a+")", n+" NOT BETWEEN 1 AND 2", n+" NOT LIKE 'a%'", n+" = "+g.name(), n+" LIKE 'a%'", n+" + 1 = 2", "TRUE")
}

func (g generator) id() any {
	return oneOf[any](g, nil, "a", "ID:a", "ID:AMQP_STRING:a", "ID:AMQP_NO_PREFIX:a", "ID:AMQP_ULONG:1", uint64(1), []byte("a"), someUUID)
}

func (g generator) message() []byte {
	m := &amqp.Message{Body: "x"}
	if g.IntN(2) == 0 {
		m.Header = &amqp.Header{Durable: g.IntN(2) == 0, Priority: amqp.Some(oneOf[uint8](g, 0, 1, 4)), TTL: amqp.Some[uint32](1)}
	}
	if g.IntN(4) > 0 {
		m.Properties = &amqp.Properties{MessageID: g.id(), CorrelationID: g.id(), Subject: amqp.Some(oneOf(g, "", "a"))}
	}
	for range g.IntN(24) { // names may repeat
		m.ApplicationProperties = append(m.ApplicationProperties, amqp.Map{{Key: fmt.Sprint("p", g.IntN(14)), Value: oneOf[any](g,
			nil, true, false, int8(0), int64(1), uint64(1), float32(1), math.Copysign(0, -1), 2.5, math.NaN(), int64(9007199254740993), int64(9007199254740992),
			amqp.Timestamp(4), "", "a", "1", amqp.Symbol("a"), []byte("a"), "ID:AMQP_STRING:a", someUUID, []any{"a"})}}...)
	}
	b := m.Append(nil)
	if g.IntN(10) == 0 {
		b[g.IntN(len(b))] = byte(g.Uint32())
	}
	return b
}

type indexed struct {
	*Selector
	text            string
	masks           []uint64
	remove, release func()
}

// The index and the signatures may only leave out selectors that do not match.
func TestIndexAgreesWithPlainEvaluation(t *testing.T) {
	testsize.Long(t)
	var matches, leftOut, excluded int
	for seed := range uint64(40) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		var index Index[*indexed]
		var signer Signer
		var all []*indexed
		for range 400 {
			if len(all) > g.IntN(2+int(seed)*4) {
				i := g.IntN(len(all))
				all[i].remove()
				all[i].release()
				all = slices.Delete(all, i, i+1)
			}
			s := &indexed{text: g.condition(g.IntN(4))}
			s.Selector = mustParse(t, s.text)
			s.remove = index.Add(s, s.Selector)
			s.masks, s.release, _ = signer.Add(s.Selector)
			all = append(all, s)

			payload, count, expires := g.message(), g.Uint32N(2), oneOf[int64](g, 0, 4)
			var m Message
			most, _ := index.Read(&m, payload, count, expires, math.MaxInt)
			found := map[*indexed]int{}
			for _, s := range index.Candidates(nil) {
				if found[s]++; found[s] > 1 || len(found) > most || !slices.Contains(all, s) {
					t.Fatalf("seed %d: %s is found twice, after its removal, or as one of more than %d", seed, s.text, most)
				}
			}
			signature, _ := signer.Sign(payload, expires)
			for _, s := range all {
				want := s.MatchQueued(payload, count, expires)
				signed := s.masks == nil || slices.ContainsFunc(s.masks, func(mask uint64) bool { return signature&mask == mask })
				if got := s.MatchRead(&m, math.MaxInt); got != want || (want && (found[s] == 0 || !signed)) {
					t.Fatalf("seed %d: %s on %q: matches %v, after one reading %v; found %d times; the signature allows it: %v",
						seed, s.text, payload, want, got, found[s], signed)
				}
				switch {
				case want:
					matches++
				case !signed:
					excluded++
				case found[s] == 0:
					leftOut++
				}
			}
		}
		for _, s := range all {
			s.remove()
		}
		if len(index.names.properties) > 0 || len(index.names.fields) > 0 || index.Selectors() > 0 || len(index.Candidates(nil)) > 0 {
			t.Errorf("seed %d: an empty index keeps %+v", seed, index)
		}
	}
	if min(matches, leftOut, excluded) < 10_000 {
		t.Errorf("%d matches, %d left out by the index and %d by a signature: the test covers too little", matches, leftOut, excluded)
	}
}

func TestIndexUsesTheMostSpecificEquality(t *testing.T) {
	for _, format := range []string{"region = 'eu' AND device = 'd%d'", "device = 'd%d' AND region = 'eu'", "size > 1 AND device IN ('x%[1]d', 'd%[1]d')",
		"device = 'd%[1]d' OR owner = %[1]d", "'d%d' = device", "(device = 'd%[1]d' AND region = 'eu') OR (owner = %[1]d AND region = 'eu')",
		"owner = %[1]d OR (device = 'd%[1]d' AND region = 'eu')"} {
		var index Index[int]
		for i := range 1000 {
			index.Add(i, mustParse(t, fmt.Sprintf(format, i)))
		}
		index.Read(new(Message), withProperties(amqp.Map{{Key: "region", Value: "eu"}, {Key: "device", Value: "d700"}}), 0, 0, math.MaxInt)
		if got := index.Candidates(nil); !slices.Contains(got, 700) || len(got) > 2 {
			t.Errorf("%s: the candidates are %v", format, got)
		}
	}
}

func TestSignerKeepsIdentifiersForTheNextSelector(t *testing.T) {
	var g Signer
	add := func(text string, wantMasks int, wantChanged bool) (release func()) {
		t.Helper()
		masks, release, changed := g.Add(mustParse(t, text))
		if len(masks) != wantMasks || changed != wantChanged {
			t.Errorf("%s: %d masks, changed %v; want %d, %v", text, len(masks), changed, wantMasks, wantChanged)
		}
		return release
	}
	add("JMSCorrelationID = 'a'", 1, true)()
	release := add("JMSCorrelationID IN ('b', 'c')", 2, false)
	add("size > 1", 0, false)
	add(joined(10, "(a = 1 AND b = %d)", " OR "), 10, true)()
	add(joined(10, "(b = %d AND a = 1)", " OR "), 10, false)()
	add(joined(10, "(a = %d AND b = %[1]d)", " OR "), 10, false)()
	add("a = 1 AND b = 1 AND c = 1", 1, true)
	add("d = 1", 0, false) // four identifiers are in use
	release()
	add("d = 1", 1, true)
}

func TestIndexReturnsTheMemoryOfRemovedSelectors(t *testing.T) {
	testsize.Long(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	var index Index[int]
	index.Add(0, mustParse(t, "z = 1"))
	before := heap()
	var removals []func()
	for i := range 100 {
		for _, text := range []string{fmt.Sprintf("p%d IN (%s)", i, joined(2000, "%d", ",")), joined(800, fmt.Sprint("q", i, "_%d"), " OR ")} {
			removals = append(removals, index.Add(i, mustParse(t, text)))
		}
	}
	for _, remove := range removals {
		remove()
	}
	clear(removals)
	if kept := heap() - before; kept > 1<<20 || index.Selectors() != 1 {
		t.Errorf("an index of %d selectors keeps %d bytes", index.Selectors(), kept)
	}
}

func TestNestedOrDoesNotCopyItsClauses(t *testing.T) {
	allocated := func(levels int) int64 {
		s := mustParse(t, strings.Repeat("y OR (", levels)+"(a AND b AND c AND d) OR x IN ("+joined(2000, "%d", ",")+")"+strings.Repeat(")", levels))
		return alloctest.Bytes(func() { s.clauses(s.root) })
	}
	if flat, nested := allocated(1), allocated(90); nested > 3*flat {
		t.Errorf("%d bytes with one level, and %d with 90", flat, nested)
	}
}
