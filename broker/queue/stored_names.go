package queue

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// RenameHidden resolves name collisions among the loaded queues. It appends "~" and the ID to the
// name of each queue that cannot be looked up because another has the same name, and returns those
// queues. Collisions exist because releases up to 0.2.0 accepted names that are not UTF-8, and
// stored U+FFFD for each invalid byte.
func (s *State) RenameHidden() (renamed []*Queue) {
	for id, q := range s.queues {
		if d := *q.Definition; !q.gone && s.names[d.Name] != q && strings.ContainsRune(d.Name, utf8.RuneError) {
			for s.names[d.Name] != nil {
				d.Name += fmt.Sprintf("~%d", id)
			}
			q.Definition, s.names[d.Name], s.sorted = &d, q, nil
			renamed = append(renamed, q)
		}
	}
	return renamed
}
