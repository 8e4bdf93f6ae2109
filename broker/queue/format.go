package queue

import (
	"fmt"

	"qdrouter/internal/files/format"
)

// definitionFields is a Definition without its JSON methods.
type definitionFields Definition

// Version returns the lowest format version that can express the definition.
func (d Definition) Version() int { return format.Lowest(d) }

// MarshalJSON encodes the definition for stores, the Raft log and replication events, in its lowest version.
func (d Definition) MarshalJSON() ([]byte, error) {
	return format.MarshalJSON(definitionFields(d), d.Version())
}

// UnmarshalJSON decodes a definition. It refuses a version, field or enumeration value of a newer release, instead of dropping it.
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
	return nil
}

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
