package config

import (
	"encoding/json"
	"fmt"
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
	for _, s := range t.SectionsAt(id) {
		values := s.values()
		values[attrRouters] = "*"
		text = appendSection(append(text, ",\n"...), s.name, values)
	}
	return append(text, "]\n"...)
}

func appendSection(text []byte, name string, values map[string]any) []byte {
	encoded, _ := json.Marshal([]any{name, values}) // Check has refused the values that JSON lacks
	return append(text, encoded...)
}
