package sections

import (
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A store keeps the shared text that was applied to it, and [config.Config.WithStoredTexts] gives its broker the sections of that
// text while it supersedes the router's. A router reads a store's text only after it has opened the store, and may have to refuse
// it. A plan therefore applies no shared section of a text that the store's text supersedes (CFG B42).

// A storedText is a shared text in a record. The zero value is no text.
type storedText struct {
	Serial int64  `json:"serial"`
	Digest string `json:"digest"`
	Name   string `json:"name"`
	Data   []byte `json:"data"`

	Retired []config.Retirement `json:"retired,omitempty"`
}

func toStored(t *config.SharedText) storedText {
	if t == nil {
		return storedText{}
	}
	return storedText{t.Serial, t.Digest, t.Name, t.Data, t.Retired}
}

func (t storedText) text() *config.SharedText {
	if t.Serial == 0 {
		return nil
	}
	return &config.SharedText{Serial: t.Serial, Digest: t.Digest, Name: t.Name, Data: t.Data, Retired: t.Retired}
}

// StoredText returns the shared text in a record, or nil.
func StoredText(record string) *config.SharedText { return parseRecord(record).Shared.text() }

// StoredText returns the shared text that the store had when the plan started, or nil.
func (p *Plan) StoredText() *config.SharedText { return p.record.Shared.text() }

// UseSharedFile tells the plan that the router has a sharedConfiguration section. text is the origin of the
// broker's shared sections, or nil. It must precede the plan's other calls.
func (p *Plan) UseSharedFile(text *config.SharedText) { p.text = toStored(text) }

// isOutdated reports whether the store's shared text supersedes that of the plan's sections.
func (p *Plan) isOutdated() bool { return p.NeedsCatchUp(p.text.text()) }

// isNewer reports whether a section comes from a shared text that the store has not had yet.
func (p *Plan) isNewer(e *config.Entity) bool {
	return e.IsShared() && p.text.Serial > p.record.Shared.Serial
}

// NeedsCatchUp reports whether the store's shared text supersedes replaced, the one that a reload replaces.
// The differences between that and the router's new text are then not edits of the store, so the reload
// must ask [Plan.CatchesUp] and [Plan.Removes] instead.
func (p *Plan) NeedsCatchUp(replaced *config.SharedText) bool {
	return p.StoredText().Supersedes(replaced)
}

// CatchesUp reports whether a reload applies a shared section. It does if the section differs from the
// one that was last applied to the store, or defines a non-durable queue that does not exist.
func (p *Plan) CatchesUp(e *config.Entity) bool {
	s := p.newStep(e)
	return !p.isOutdated() && (s.Err != nil || p.isEdited(s) || (s.stored == nil && !s.wanted.Durable))
}

// Removes reports whether a reload removes a section that has left the shared text. If the store has
// had that removal already, a request may have created the name again.
func (p *Plan) Removes(e *config.Entity) bool {
	_, applied := p.record.Digests[e.Str("name")]
	return applied && !p.isOutdated()
}

// Leftovers returns what a file has defined in the store, and these sections no longer do.
func (p *Plan) Leftovers(file []*config.Entity) []*queue.Definition {
	digests := map[string]string{}
	for _, e := range file {
		digests[e.Str("name")] = ""
	}
	return p.findLeftovers(digests)
}
