package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/base/spelling"
)

// ParseArguments validates and converts the arguments of an operation. An unknown argument is refused, because ignoring it could
// make the operation do more than intended. The error joins one *AttrError for each problem.
func (t *EntityType) ParseArguments(operation string, given map[string]any) (map[string]any, error) {
	args := map[string]any{}
	rest := maps.Clone(given)
	var errs []error
	for i := range t.Arguments[operation] {
		a := &t.Arguments[operation][i]
		value := rest[a.Name]
		delete(rest, a.Name)
		if _, present := given[a.Name]; present && isBlank(value) && selectsMessages(operation, a.Name) {
			errs = append(errs, attrErrorf(t, a.Name, "'%s' is empty: give it a value, or leave it out", a.Name))
			continue
		}
		if value == nil {
			if a.Required {
				errs = append(errs, attrErrorf(t, a.Name, "%s needs '%s': %s", operation, a.Name, a.Description))
			}
			continue
		}
		v, msg := coerce(a, value)
		if n, ok := v.(int64); ok && n < 1 && msg == "" {
			msg = "Invalid value for '" + a.Name + "': it is below the minimum 1"
		}
		if msg != "" && a.Type == Boolean { // coerce has the text of 1.19, which does not name the attribute
			msg = fmt.Sprintf("Invalid value for '%s': '%v' is not true or false", a.Name, value)
		}
		if msg != "" {
			errs = append(errs, attrErrorf(t, a.Name, "%s", msg))
			continue
		}
		args[a.Name] = v
	}
	for _, name := range slices.Sorted(maps.Keys(rest)) {
		err := attrErrorf(t, name, "%s has no argument '%s'", operation, name)
		var known []string
		for _, a := range t.Arguments[operation] {
			known = append(known, a.Name)
		}
		err.Hint = spelling.Closest(name, known)
		errs = append(errs, err)
	}
	switch {
	case len(errs) > 0:
	case args["fingerprint"] != nil && args["position"] == nil:
		errs = append(errs, attrErrorf(t, "position", "%s needs 'position' with 'fingerprint'", operation))
	case args["position"] != nil && args["fingerprint"] == nil && operation != "BROWSE":
		errs = append(errs, attrErrorf(t, "fingerprint", "%s needs 'fingerprint' with 'position', because positions are used again: BROWSE shows both", operation))
	}
	return args, errors.Join(errs...)
}

// selectsMessages reports whether an argument narrows an operation, so that a null must not count as absent. Clients may send BROWSE
// with a null from.
func selectsMessages(operation, name string) bool {
	return slices.ContainsFunc(selectionArguments, func(a Attribute) bool { return a.Name == name }) && (operation != "BROWSE" || name != "from")
}

func isBlank(value any) bool {
	text, isText := value.(string)
	return value == nil || (isText && strings.TrimSpace(text) == "")
}
