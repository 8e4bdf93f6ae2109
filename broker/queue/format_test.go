package queue

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"qdrouter/internal/files/format"
)

// A field that is added without a version would be dropped silently by older members of a cluster.
func TestNewDefinitionFieldsHaveAVersion(t *testing.T) {
	first := strings.Fields(`Name Durable MaxCount MaxSize Ring Refusal ByOutcome FlowStopCount FlowResumeCount FlowStopSize
		FlowResumeSize Priorities DeadLetterAddress ExpiryAddress MaxDeliveryAttempts DuplicateWindow Lifetime Waypoint Role Events
		Feed Feed.Bridge Feed.Origin Feed.Queue Bridge Bridge.Source Bridge.Connector Bridge.Ack Bridge.OnGap Bridge.Sync
		Bridge.Behind Bridge.Run Claims Missing Until Came`)
	var check func(prefix string, of reflect.Type)
	check = func(prefix string, of reflect.Type) {
		for field := range of.Fields() {
			name, tag := prefix+field.Name, field.Tag.Get("json")
			since, _ := strconv.Atoi(field.Tag.Get("since"))
			switch {
			case tag == "-":
			case !slices.Contains(first, name):
				if since <= format.First || since > format.Queues || !strings.HasSuffix(tag, ",omitzero") {
					t.Errorf(`%s needs the tags json:",omitzero" since:"N", with 1 < N <= format.Queues`, name)
				}
			case field.Type.Kind() == reflect.Struct:
				check(name+".", field.Type)
			}
		}
	}
	check("", reflect.TypeFor[Definition]())
}

func TestDefinitionsRoundTripInTheFirstVersion(t *testing.T) {
	want := Definition{Name: "q", Refusal: Modify, Lifetime: WithoutLinksOrMessages, Role: Counting, Events: AllEvents, Bridge: Bridge{OnGap: GapResynced}}
	text, err := json.Marshal(want)
	if err != nil || strings.Contains(string(text), "Version") {
		t.Fatalf("encoded as %s, %v", text, err)
	}
	var got Definition
	if err := json.Unmarshal(text, &got); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestNewerDefinitionsAreRefused(t *testing.T) {
	for _, text := range []string{
		`{"Version":99,"Name":"q"}`, `{"Name":"q","Colour":1}`, `{"Feed":{"Colour":1}}`,
		`{"Refusal":99}`, `{"Lifetime":99}`, `{"Role":99}`, `{"Events":99}`, `{"Bridge":{"OnGap":99}}`,
	} {
		if err := json.Unmarshal([]byte(text), new(Definition)); !errors.Is(err, format.ErrNewer) {
			t.Errorf("%s: got %v, want ErrNewer", text, err)
		}
	}
}

func TestRecordOfALaterVersionIsRefused(t *testing.T) {
	record := func(version uint32) Definition {
		d := Definition{Name: "$qd.ledger"}
		d.MakeRecord(version)
		return d
	}
	anchor := func(template string) Definition {
		return Definition{Name: "$qd.template/t", Feed: Feed{Queue: 9}, Bridge: Bridge{Source: template}}
	}
	for name, c := range map[string]struct {
		Definition
		newer bool
	}{
		"without a version":  {record(0), false},
		"current":            {record(format.Records), false},
		"later":              {record(format.Records + 1), true},
		"an anchor":          {anchor(`{"Prefix":"t"}`), false},
		"a later anchor":     {anchor(`{"Version":99,"Prefix":"t"}`), true},
		"a bridge's counter": {Definition{Name: "\x00bridge/q", Role: Counting, Feed: Feed{Bridge: "bridge", Queue: 9}}, false},
		"a user's replica":   {Definition{Name: "$qd.mine", Role: Copy, Feed: Feed{Bridge: "bridge", Queue: 9}}, false},
	} {
		text, _ := json.Marshal(c.Definition)
		err := json.Unmarshal(text, new(Definition))
		if errors.Is(err, format.ErrNewer) != c.newer || (err != nil) != c.newer || c.Version() != format.First {
			t.Errorf("%s: %s gives the error %v, want a refusal: %v", name, text, err, c.newer)
		}
	}
}
