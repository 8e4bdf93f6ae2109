package config

import (
	"encoding/json"
	"fmt"

	"qdrouter/address"
	"qdrouter/config/roster"
)

// ExcerptName is the file name of every excerpt.
const ExcerptName = "excerpt.json"

// Excerpt returns the text that an edge router gets in place of a text with a roster (CFG B47). It has the
// router's sections with ${router} left in place, and names no other site, so routers with the same sections
// get the same bytes. A listed site also gets the hubs section. Its excerpt has no version section, and so
// stays the same while only other routers' sections change.
func (t *SharedText) Excerpt(id string) []byte {
	b := t.parsed()
	text := fmt.Appendf(nil, `[["version",{"serial":%d}]`, t.Serial)
	if b.roster.Site(id) != nil {
		text = appendSection([]byte("["), b.hubs.name, b.hubs.values())
	}
	for i, s := range t.SectionsAt(id) {
		if s.Kind() == "topic" && t.Feeds(At(id, s.Subject)) { // a stand-in for NameHosts.ForwardsTo, which no edge router applies
			feed := map[string]any{"name": fmt.Sprint("qd.excerpt.feed-", i), "forwardTo": s.Subject, attrRouters: roster.HubGroup}
			text = appendSection(append(text, ",\n"...), "queue", feed)
		}
		values := s.values()
		values[attrRouters] = "*"
		text = appendSection(append(text, ",\n"...), s.name, values)
	}
	return append(text, "]\n"...)
}

// Feeds reports whether the forwardTo of a section has exactly this name.
func (t *SharedText) Feeds(name string) bool {
	b := t.parsed()
	b.findTargets.Do(func() {
		b.targets = map[string]bool{}
		for _, s := range b.sections {
			b.targets[address.Plain(s.text("forwardTo"))] = true
		}
	})
	return b.targets[address.Plain(name)]
}

func appendSection(text []byte, name string, values map[string]any) []byte {
	encoded, _ := json.Marshal([]any{name, values}) // Check has refused the values that JSON lacks
	return append(text, encoded...)
}
