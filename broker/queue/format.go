package queue

import (
	"encoding/json"
	"fmt"
	"strings"

	"qdrouter/internal/files/format"
)

// definitionFields is a Definition without its JSON methods.
type definitionFields Definition

// Version returns the lowest format version that can express the definition.
func (d Definition) Version() int { return format.Lowest(d) }

// MarshalJSON encodes the definition for stores, the Raft log and replication events, in its lowest
// version.
func (d Definition) MarshalJSON() ([]byte, error) {
	return format.MarshalJSON(definitionFields(d), d.Version())
}

// UnmarshalJSON decodes a definition. It refuses a version, field or enumeration value of a newer
// release, instead of dropping it.
func (d *Definition) UnmarshalJSON(text []byte) error {
	const what = "a queue definition"
	if err := format.UnmarshalJSON(what, text, (*definitionFields)(d), format.Queues); err != nil {
		return err
	}
	for _, e := range []struct {
		name        string
		value, last uint8
	}{
		{"Refusal", uint8(d.Refusal), uint8(Modify)},
		{"CountReleases", uint8(d.CountReleases), uint8(CountAlways)},
		{"Lifetime", uint8(d.Lifetime), uint8(WithoutLinksOrMessages)},
		{"Role", uint8(d.Role), uint8(Counting)},
		{"Events", uint8(d.Events), uint8(AllEvents)},
		{"OnGap", uint8(d.Bridge.OnGap), uint8(GapResynced)},
	} {
		if e.value > e.last {
			return format.Unknown(what, fmt.Sprintf("value %d of %s", e.value, e.name))
		}
	}
	if version := d.recordVersion(); version > format.Records {
		return format.Check(fmt.Sprintf("the record %q", d.Name), version, format.Records)
	}
	return nil
}

// recordPrefix starts the names of the broker's own records, and of the queues that represent
// replicated templates.
const recordPrefix = "$qd."

// recordVersion returns the format version of the contents of a record, an internal queue in which
// the broker keeps its own state. It is [format.First] for a record without a number, and for any
// other queue.
//
// A record has its version in Feed.Queue, which releases up to 0.4.0 preserve and ignore there. The
// queue that represents a replicated template needs its Feed for replication, so it has the key
// Version in the JSON text of its template.
func (d *Definition) recordVersion() uint64 {
	var content struct{ Version uint64 }
	switch {
	case !strings.HasPrefix(d.Name, recordPrefix):
	case d.Role == Counting:
		content.Version = uint64(d.Feed.Queue)
	default:
		_ = json.Unmarshal([]byte(d.Bridge.Source), &content) // a user's queue of an earlier release has no such text
	}
	return max(content.Version, format.First)
}

// MakeRecord makes d the definition of a record, an internal queue of the broker, and stores the
// version of the record's contents in it.
func (d *Definition) MakeRecord(version uint32) { d.Role, d.Feed.Queue = Counting, ID(version) }

// Version returns the lowest format version that can express ops.
func Version(ops []Op) int {
	version := format.First
	for i := range ops {
		if d := ops[i].Definition; d != nil {
			version = max(version, d.Version())
		}
	}
	return version
}
