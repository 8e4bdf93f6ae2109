package main

import (
	"reflect"
	"slices"

	"qdrouter/config"
)

// sharingTypes have many settings in common. Each setting is described at the first type that has it.
var sharingTypes = []string{"queue", "topic", "queueTemplate", "topicTemplate"}

// sharedSettings are the settings of a type that are described at another.
type sharedSettings struct {
	origin   *config.EntityType
	settings []config.Attribute
}

// splitShared separates the attributes that are described at t from those that are described at
// another of sharingTypes. Inherited attributes, such as name, stay with t.
func splitShared(t *config.EntityType, attributes []config.Attribute) (own []config.Attribute, shared []sharedSettings) {
	own = slices.Clone(attributes)
	for _, name := range sharingTypes[:max(0, slices.Index(sharingTypes, t.Name))] {
		s := sharedSettings{origin: config.TypeByName(name)}
		own = slices.DeleteFunc(own, func(a config.Attribute) bool {
			same := a.Create && slices.ContainsFunc(s.origin.Attributes, func(b config.Attribute) bool { return isSameSetting(a, b) })
			if same {
				s.settings = append(s.settings, a)
			}
			return same
		})
		if s.settings != nil {
			shared = append(shared, s)
		}
	}
	return own, shared
}

// isSameSetting reports whether two attributes differ at most in how QUERY reports them.
func isSameSetting(a, b config.Attribute) bool {
	a.Wire, a.Nullable = b.Wire, b.Nullable
	return reflect.DeepEqual(a, b)
}

func (s sharedSettings) names() (names []string) {
	for _, a := range s.settings {
		names = append(names, a.Name)
	}
	return names
}
