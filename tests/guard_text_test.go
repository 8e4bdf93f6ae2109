package tests

// Every package may import internal/safetext.
func init() {
	for i := range rules {
		rules[i].imports = append(rules[i].imports, "internal/safetext")
	}
	rules = append(rules, rule{folder: "internal/safetext", pure: true})
}
