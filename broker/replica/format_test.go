package replica

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
)

// The fixture has one event on each line. Three messages were sent to orders (mode 2) and one to audit (mode 1); then
// one was purged from orders, and a resync was requested.
func TestEventsOfRelease7557758(t *testing.T) {
	text, err := os.ReadFile("testdata/events-7557758.hex")
	if err != nil {
		t.Fatal(err)
	}
	source, backup := &site{T: t}, &site{T: t}
	for line := range strings.FieldsSeq(string(text)) {
		event, err := hex.DecodeString(line)
		if err != nil {
			t.Fatal(err)
		}
		source.log = append(source.log, event)
	}
	backup.follower("bridge").mustFollow(backup, source, 0)
	for name, want := range map[string][]string{"orders": {"two", "three"}, "audit": {"entry"}} {
		q := backup.state.Queue(name)
		var got []string
		for _, m := range q.Waiting(0) {
			const sectionHeader = 5
			got = append(got, string(m.Payload[sectionHeader:]))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
	if d := backup.state.Queue("orders").Definition; d.MaxCount != 50 || d.Role != queue.Copy || d.Until != 0 {
		t.Errorf("orders is %+v, want a complete replica with maxCount 50", d)
	}
}

// Release 7557758 would take a topic for a plain queue. It stops at a kind of record that it does not know, and only there.
func TestADefinitionOfVersion3HasItsOwnKindOfRecord(t *testing.T) {
	for want, d := range map[recordKind]queue.Definition{
		kindDefine:  {Name: "a"},
		kindDefine3: {Name: "a", Topic: queue.Topic{Enabled: true}},
	} {
		var r Recorder
		r.Define(&queue.Queue{ID: 1, Definition: &d}, false)
		encoded := (&Event{Seq: 1, Origin: "o", Records: r.Take()[0]}).Append(nil)
		e, err := Parse(encoded)
		if err != nil || encoded[0] != 2 || !bytes.HasPrefix(e.Records, []byte{'q', 1, 'a', byte(want)}) {
			t.Fatalf("%+v: got %q and %v, want an event of version 2 with a record %q", d, encoded, err, want)
		}
		var b Batch
		if err := b.Add(&e); err != nil || b.records[0].kind != kindDefine || *b.records[0].definition != d {
			t.Errorf("%+v is decoded as %+v, %v", d, b.records, err)
		}
	}
}

func TestNewerEventsAreNotDamage(t *testing.T) {
	event := func(records string) []byte {
		return (&Event{Seq: 1, Origin: "o", Records: []byte("q\x01a" + records)}).Append(nil)
	}
	definition := `{"Version":99,"Name":"a"}`
	for name, b := range map[string][]byte{
		"version":        append([]byte{version + 1}, event("")[1:]...),
		"event flag":     bytes.Replace(event(""), []byte{version, 0}, []byte{version, 2}, 1),
		"record kind":    event("Z"),
		"record flag":    event("c\x80\x01\x01\x00"),
		"message flag":   event("m\x01\x80\x04\x00\x00"),
		"dequeue reason": event("-\x01\x63\x01"),
		"definition":     event("n\x00\x01\x01" + string(rune(len(definition))) + definition),
	} {
		e, err := Parse(b)
		if err == nil {
			err = new(Batch).Add(&e)
		}
		if !errors.Is(err, format.ErrNewer) {
			t.Errorf("unknown %s: got %v, want ErrNewer", name, err)
		}
	}
}
