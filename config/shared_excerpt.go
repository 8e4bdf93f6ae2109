package config

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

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
	sections := t.SectionsAt(id)
	for i, topic := range b.fedTopics(id, sections) { // NameHosts.ForwardsTo needs these, and no edge router applies them
		values := map[string]any{"name": fmt.Sprint("feed-", i), "forwardTo": topic, attrRouters: roster.HubGroup}
		text = appendSection(append(text, ",\n"...), "queue", values)
	}
	for _, s := range sections {
		values := s.values()
		values[attrRouters] = "*"
		text = appendSection(append(text, ",\n"...), s.name, values)
	}
	return append(text, "]\n"...)
}

// fedTopics returns the topics of a router to which a section forwards, with ${router} left in place. The router must keep
// their last subscriptions. If it has a topic template, all targets among its own names count.
func (b *sharedBody) fedTopics(id string, sections []*SharedSection) (topics []string) {
	b.findTargets.Do(func() {
		for _, s := range b.sections {
			b.targets = append(b.targets, address.Plain(s.text("forwardTo")))
		}
		slices.Sort(b.targets)
		b.targets = slices.Compact(b.targets)
	})
	for _, s := range sections {
		switch s.Kind() {
		case "topic":
			if _, isFed := slices.BinarySearch(b.targets, address.Plain(At(id, s.Subject))); isFed {
				topics = append(topics, s.Subject)
			}
		case "topicTemplate":
			i, _ := slices.BinarySearch(b.targets, id+".")
			for ; i < len(b.targets) && strings.HasPrefix(b.targets[i], id+"."); i++ {
				topics = append(topics, "${"+routerVariable+"}"+b.targets[i][len(id):])
			}
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

func appendSection(text []byte, name string, values map[string]any) []byte {
	encoded, _ := json.Marshal([]any{name, values}) // Check has refused the values that JSON lacks
	return append(text, encoded...)
}
