package config

// unimplementedFeatures lists the settings that a file may contain and the router does not implement. Unusable listeners and
// connectors are not listed, because they log their own errors.
var unimplementedFeatures = []struct {
	typeName string
	what     string               // the setting, "" for the whole section
	asked    func(e *Entity) bool // nil for the whole section
}{
	{"console", "", nil},
}

// unimplemented returns the names of the unimplemented features that the entities use, such as "console".
func unimplemented(entities []*Entity) []string {
	var names []string
	for _, l := range unimplementedFeatures {
		seen := map[string]bool{}
		for _, e := range entities {
			if e.Type.Name != l.typeName || l.asked != nil && !l.asked(e) {
				continue
			}
			name := e.Type.ShortName()
			if l.what != "" {
				name += " " + l.what
			}
			if !seen[name] {
				seen[name] = true
				names = append(names, name)
			}
		}
	}
	return names
}
