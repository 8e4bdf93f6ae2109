package sections

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"

	"qdrouter/broker/queue"
)

// A record is a store's record of the sections that were applied to it. A new leader uses it to tell an edited
// section from a stored definition that a request has changed.
type record struct {
	Digests map[string]string `json:"digests"` // by name
	// Failed has the result of attemptOf for the sections that could not be applied. The next start or leader that has such a section tries
	// again, unless a request has changed its queue since.
	Failed map[string]string `json:"failed,omitempty"`
	// ReadAt is when the last edit was read from a file, in milliseconds since 1970 by the cluster's time. Members that read their files before
	// that do not apply them.
	ReadAt int64 `json:"readAt,omitempty"`
	// Stepped is the value of [Store.Stepped] when ReadAt was set, so that later clock steps can be added to ReadAt.
	// Release 0.5.0 ignores and drops it.
	Stepped int64 `json:"stepped,omitempty"`

	// Shared is the newest shared text that was applied. A record of release 0.4.0 lacks it.
	Shared storedText `json:"shared,omitzero"`

	// Defaults has each set of defaults that the broker has had, because the digests depend on them. Release 0.5.0 ignores it, and
	// drops it when it stores a record.
	Defaults []Defaults `json:"defaults,omitempty"`

	// Former has the digests of the versions of each section that a cluster has replaced, oldest first. Release 0.5.0 ignores and drops it too.
	Former map[string][]string `json:"former,omitempty"`

	found bool // false for a new store and for one of release 0.1.0
}

// outOfStep is the digest of a section that was applied only in part, or has left the file while its queue remains. It differs from
// every real digest, so any section of that name counts as edited.
const outOfStep = "-"

// MayHaveLeftovers reports whether a record may have a name that has left the file. It does not parse the record, which can be large.
func MayHaveLeftovers(record string) bool { return strings.Contains(record, `"`+outOfStep+`"`) }

// parseRecord decodes a record. Any other text gives an empty one.
func parseRecord(text string) *record {
	var r record
	if json.Unmarshal([]byte(text), &r) != nil {
		r = record{}
	}
	r.found = r.Digests != nil
	if !r.found {
		r.Digests = map[string]string{}
	}
	if r.Failed == nil {
		r.Failed = map[string]string{}
	}
	return &r
}

// digestOf returns a short hash of a definition without its Feed, to detect that a section was edited.
func digestOf(d queue.Definition) string {
	d.Feed = queue.Feed{} // a source's origin is random
	text, _ := d.MarshalJSON()
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

func (r *record) encode() string {
	text, _ := json.Marshal(r) // strings and numbers only
	return string(text)
}
