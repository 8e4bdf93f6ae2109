package directory

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"reflect"
	"slices"
	"testing"

	"qdrouter/internal/files/format"
)

// savedEdge returns an edge router whose lists use every field of the state file.
func savedEdge(n *network) *router {
	r, e := n.chain("A", "B"), n.addSite("E")
	n.connect(e, r[0])
	h := &r[0].header
	h.Term, h.Dispensable, h.Logs, h.Follows = 9, true, []string{"id", "log"}, []string{"other"}
	r[0].put(named("not \xff UTF-8 \x00\n"), Entry{
		Role: Draining, Topic: true, Durable: true, Exclusive: true, Since: 1 << 39, Lineage: Lineage{1, 2, 3, "from"},
	})
	r[0].put(Key{"jobs", true}, Entry{Role: Standby})
	r[1].put(named("forgotten"), queue).stopBroker()
	e.mustForget(r[1])
	return e
}

// QUEUE 2.11
func TestStateFileRoundTrip(t *testing.T) {
	e := savedEdge(newNetwork(t))
	before := e.lists
	e.restart(e.Save().Bytes())
	if len(before) != 2 || len(e.lists) != 2 {
		t.Fatalf("%d lists were saved and %d loaded, want 2", len(before), len(e.lists))
	}
	for id, want := range before {
		got := e.lists[id]
		if !reflect.DeepEqual(got.Header, want.Header) || got.stamp != want.stamp || got.forgottenAt != want.forgottenAt ||
			!maps.Equal(got.entries, want.entries) || !slices.Equal(got.uplinks, want.uplinks) {
			t.Errorf("loaded %+v, want %+v", got, want)
		}
	}
}

func TestDamagedStateFileIsRefused(t *testing.T) {
	n := newNetwork(t)
	file, r := savedEdge(n).Save().Bytes(), n.add("R")
	for i := range file {
		if r.Load(file[:i]) == nil {
			t.Errorf("the first %d bytes were loaded", i)
		}
		for bit := range 8 {
			file[i] ^= 1 << bit
			if err := r.Load(file); err == nil || errors.Is(err, format.ErrNewer) {
				t.Errorf("with bit %d of byte %d changed, the error is %v", bit, i, err)
			}
			file[i] ^= 1 << bit
		}
	}
	if !r.IsEmpty() {
		t.Error("a refused file has added a list")
	}
}

func TestStateFileOfALaterReleaseIsRefused(t *testing.T) {
	file := append([]byte(fileMagic), fileVersion+1)
	file = binary.BigEndian.AppendUint32(file, crc32.ChecksumIEEE(file))
	if err := newNetwork(t).add("R").Load(file); !errors.Is(err, format.ErrNewer) {
		t.Errorf("the error is %v", err)
	}
}
