package manage

// This file finds misspelled attributes, types and operations. Suggestions go to standard error,
// because scripts match the error on standard output.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/base/spelling"
	"qdrouter/management/client"
)

// didYouMean returns a suggestion to append to a warning, or "" if no name resembles the typed one.
func didYouMean(typed string, names []string) string {
	if meant := spelling.Closest(typed, names); meant != "" && meant != typed {
		return fmt.Sprintf(" (did you mean '%s'?)", meant)
	}
	return ""
}

// attributesOf returns a type's attributes, or those of all types if the schema has no such type.
func attributesOf(typeName string) (all []config.Attribute) {
	types := config.Types()
	if t := config.TypeByName(typeName); t != nil {
		types = []*config.EntityType{t}
	}
	for _, t := range types {
		all = slices.Concat(all, t.AllAttributes(), t.Unlisted)
	}
	return all
}

// attributeNames returns the current names of attributesOf.
func attributeNames(typeName string) (names []string) {
	for _, a := range attributesOf(typeName) {
		names = append(names, a.Name)
	}
	return names
}

// hasAttribute reports whether name is the current or the deprecated name of one of attributesOf.
func hasAttribute(typeName, name string) bool {
	return name != "" && slices.ContainsFunc(attributesOf(typeName), func(a config.Attribute) bool { return a.Name == name || a.DeprecationName == name })
}

// An unknownAttributeError is 1.19's ValidationError for an attribute that a type does not have.
type unknownAttributeError struct {
	error
	name, typeName string
}

func (e *unknownAttributeError) Unwrap() error { return e.error }

func unknownAttribute(name, typeName string) error {
	return &unknownAttributeError{client.Failf("ValidationError", "Unknown attribute '%s' for '%s'", name, typeName), name, typeName}
}

// lenientTypes are the types whose CREATE or UPDATE succeeds with an unknown attribute, as in 1.19
// (MG 4.3). For the other types, the router refuses the request.
var lenientTypes = []string{
	"router.config.address", "router.config.linkRoute", "router.config.autoLink", "router.config.exchange", "router.config.binding",
	"router.connection.linkRoute", "connection", "router.link",
}

func isLenient(typeName string) bool {
	t := config.TypeByName(typeName)
	return t != nil && slices.Contains(lenientTypes, t.Name)
}

// ignoredAttributes returns the names among an entity's attributes that the router would ignore.
func (t *Task) ignoredAttributes(ctx context.Context, agent *client.Agent, attributes client.Map, typeName string) (names []string) {
	entityType := config.TypeByName(typeName)
	for _, e := range attributes {
		isUnknown := isLenient(typeName) && e.Key != "" && !hasAttribute(typeName, e.Key) &&
			!t.routerHasAttribute(ctx, agent, entityType.LongName, e.Key)
		if isUnknown || (entityType == nil && unknownOption.MatchString(e.Key)) { // a request without a type may select a lenient one
			names = append(names, e.Key)
		}
	}
	return names
}

// routerHasAttribute reports whether the router, which may be newer than this program, lists an
// attribute of a type. It asks once for each type, and reports false if that request fails.
func (t *Task) routerHasAttribute(ctx context.Context, agent *client.Agent, longName, attribute string) bool {
	listed, asked := t.routerAttributes[longName]
	if !asked {
		reply, _ := agent.Get(ctx, "GET-ATTRIBUTES", longName)
		byType, _ := reply.(client.Map)
		value, _ := byType.Get(longName)
		listed, _ = value.([]any)
		t.routerAttributes[longName] = listed
	}
	return slices.Contains(listed, any(attribute))
}

// ignoredOnStdin returns a warning for each key of the entities that the router will ignore. Such
// a key is not an error, because a JSON file may have keys for other programs.
func (t *Task) ignoredOnStdin(ctx context.Context, agent *client.Agent, entities []any) (warnings []string) {
	for _, item := range entities {
		entity, _ := item.(client.Map)
		typeName := longType(t.selectorFor(entity).Type)
		for _, name := range t.ignoredAttributes(ctx, agent, entity, typeName) {
			warnings = append(warnings, fmt.Sprintf("'%s' on standard input is not an attribute of %s, and has no effect%s", name, typeName, didYouMean(name, attributeNames(typeName))))
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// unknownColumns returns a warning for each attribute of a query that is not among the known ones.
func (t *Task) unknownColumns(known []string) (warnings []string) {
	for i, arg := range t.args {
		if arg == "" || slices.Contains(known, arg) || unknownOption.MatchString(arg) || t.followsUnknownOption(i) {
			continue
		}
		if name, _, hasValue := strings.Cut(arg, "="); hasValue {
			warnings = append(warnings, fmt.Sprintf("query takes names of attributes, and cannot select entities by %s=VALUE", name))
		} else {
			warnings = append(warnings, fmt.Sprintf("the router reports no attribute '%s'%s", arg, didYouMean(arg, attributeNames(t.opts.Type))))
		}
	}
	return warnings
}

// suggestionFor returns a line that names the probable cause of a task's failure, or "".
func (t *Task) suggestionFor(err error) string {
	if e, ok := errors.AsType[*unknownAttributeError](err); ok {
		names := attributeNames(e.typeName)
		meant := spelling.Closest(strings.TrimLeft(e.name, "-"), names)
		if meant != "" && meant == e.name { // an unlisted alias, such as fallback for enableFallback
			meant = ""
			if i := slices.IndexFunc(names, func(n string) bool {
				return n != e.name && strings.HasSuffix(strings.ToLower(n), strings.ToLower(e.name))
			}); i >= 0 {
				meant = names[i]
			}
		}
		if meant != "" {
			return fmt.Sprintf("Did you mean %s=VALUE?", meant)
		}
		return ""
	}
	_, isRefusal := errors.AsType[*client.StatusError](err)
	if !isRefusal && client.Class(err) != "ValidationError" {
		return ""
	}
	if t.declared.words == propertyWords {
		if meant := spelling.Within((len(t.operation)+1)/3, t.operation, Names()); meant != "" {
			return fmt.Sprintf("Did you mean the operation %s?", meant)
		}
	}
	if t.opts.Type != "" && config.TypeByName(t.opts.Type) == nil {
		if meant := spelling.Closest(strings.TrimPrefix(t.opts.Type, config.Prefix+"."), TypeNames()); meant != "" {
			return fmt.Sprintf("Did you mean --type %s?", meant)
		}
	}
	if t.declared.words == keywordWords && t.startsWithName() && !slices.Contains(t.declared.keywordNames(), t.args[0]) && strings.Contains(t.declared.Synopsis, "--name") {
		return fmt.Sprintf("Did you mean --name %s?", t.args[0])
	}
	return ""
}

// TypeNames returns the values of --type.
func TypeNames() (names []string) {
	for _, t := range config.Types() {
		if t.Kind != config.KindBase && t.Kind != config.KindEmbedded {
			names = append(names, t.ShortName())
		}
	}
	return names
}
