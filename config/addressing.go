package config

import (
	"fmt"

	"qdrouter/address"
)

// An addressingChecker finds the errors in address, linkRoute, autoLink, exchange and binding sections for which 1.19 drops the
// section and continues (CFG D1 to D6).
type addressingChecker struct {
	patterns  address.Patterns[bool] // address patterns seen so far
	exchanges map[string]bool        // exchange names seen so far
	addresses map[string]bool        // exchange addresses seen so far
	bindings  map[[4]string]bool
	warnings  []Warning
	skipped   skipReason // why the last invalid entity was skipped
}

// A skipReason says why an entity is invalid, without the rest of 1.19's warning.
type skipReason struct {
	text        string
	isDuplicate bool // an earlier address section has the same pattern
}

func newAddressingChecker() *addressingChecker {
	return &addressingChecker{
		exchanges: map[string]bool{},
		addresses: map[string]bool{},
		bindings:  map[[4]string]bool{},
	}
}

// keep reports whether the entity is valid. If it is not, keep records a warning with the entity's file and line.
func (c *addressingChecker) keep(e *Entity) bool {
	before := len(c.warnings)
	good := c.check(e)
	for i := range c.warnings[before:] {
		c.warnings[before+i].Place = fmt.Sprintf("%s:%d", e.File, e.Line)
	}
	return good
}

func (c *addressingChecker) check(e *Entity) bool {
	var reason string
	switch e.Type.Name {
	case "router.config.address":
		return c.checkAddress(e)
	case "router.config.linkRoute":
		_, err := address.ParsePattern(e.Str("prefix"), e.Str("pattern"))
		return c.accept(e, "link route", err) && c.checkOneSelector(e)
	case "router.config.autoLink":
		return c.checkOneSelector(e) && c.accept(e, "", address.CheckAutoLink(e.Str("address"), int(e.Int("phase"))))
	case "router.config.exchange":
		reason = c.checkExchange(e)
	case "router.config.binding":
		reason = c.checkBinding(e)
	}
	return reason == "" || c.refuse(e, reason)
}

// refuse records why an entity cannot be created (CFG D6), and returns false.
func (c *addressingChecker) refuse(e *Entity, reason string) bool {
	return c.warn(skipReason{text: reason}, "AGENT", "error", "Error performing CREATE of %s: %s", e.Type.LongName, reason)
}

// warn records a warning. It returns false, so that a check can return its result to drop the entity.
func (c *addressingChecker) warn(reason skipReason, module, level, format string, args ...any) bool {
	c.skipped = reason
	c.warnings = append(c.warnings, Warning{Module: module, Level: level, Text: fmt.Sprintf(format, args...), Kind: SkippedSection})
	return false
}

// accept reports whether fault is nil, and otherwise records a warning. For some errors, 1.19's log text differs from its
// management reply (CFG D1, D2).
func (c *addressingChecker) accept(e *Entity, what string, fault error) bool {
	switch fault {
	case nil:
		return true
	case address.ErrBoth:
		const text = "Cannot set both 'prefix' and 'pattern'"
		return c.warn(skipReason{text: text}, "ROUTER", "warning", text+": ignoring %s %s, %s", what, e.Str("prefix"), e.Str("pattern"))
	case address.ErrNeither:
		if e.Type.Name == "router.config.linkRoute" {
			what += " address"
		}
		const text = "Must set either 'prefix' or 'pattern' attribute"
		return c.warn(skipReason{text: text}, "ROUTER", "warning", text+": ignoring %s", what)
	case address.ErrPrefixTokens, address.ErrPatternTokens:
		return c.refuse(e, "Invalid prefix or pattern")
	case address.ErrPriority:
		return c.refuse(e, "Priority value, if present, must be between 0 and 9")
	case address.ErrAutoLinkPhase:
		return c.refuse(e, "Value of phase must be between 0 and 9")
	}
	return c.refuse(e, fault.Error())
}

// checkOneSelector refuses an entity that sets both connection and containerId. 1.19's text says linkRoute even for an autoLink
// (CFG D2, D3).
func (c *addressingChecker) checkOneSelector(e *Entity) bool {
	if !e.Has("connection") || !e.Has("containerId") {
		return true
	}
	const text = "Error configuring linkRoute: Both connection and containerId cannot be specified. Specify only one"
	return c.warn(skipReason{text: text}, "ROUTER_CORE", "error", text)
}

// checkAddress reports whether an address section is valid and its pattern is not a duplicate.
func (c *addressingChecker) checkAddress(e *Entity) bool {
	if e.Int("priority") < 0 {
		e.Attrs["priority"] = int64(-1) // any negative priority means unset (CFG D1)
	}
	settings := AddressSettings(e)
	pattern, err := settings.Check()
	if !c.accept(e, "configured address", err) {
		return false
	}
	return c.patterns.Add(pattern, true) ||
		c.warn(skipReason{isDuplicate: true}, "ERROR", "error", "Already exists: Duplicate pattern '%s' not added to parse tree", pattern)
}

// AddressSettings returns the settings of a router.config.address, which the caller validates with Check. By default a waypoint has
// phases 0 and 1, and any other address 0 and 0. Setting only one phase leaves the other at -1, which Check refuses (RT F15, MG
// 7.5).
func AddressSettings(e *Entity) address.Settings {
	number := func(name string) int {
		if !e.Has(name) {
			return -1
		}
		return int(e.Int(name))
	}
	s := address.Settings{
		Prefix: e.Str("prefix"), Pattern: e.Str("pattern"), Waypoint: e.Bool("waypoint"),
		Priority: number("priority"), Fallback: e.Bool("enableFallback"),
	}
	if e.Has("ingressPhase") || e.Has("egressPhase") {
		s.IngressPhase, s.EgressPhase = number("ingressPhase"), number("egressPhase")
	} else if s.Waypoint {
		s.EgressPhase = 1
	}
	return s
}

// badPhaseText is the error for an exchange or binding phase that is out of range (RT 5.1).
const badPhaseText = "phase must be in the range 0-9"

// checkExchange returns the reason why an exchange is invalid, or records it and returns "".
func (c *addressingChecker) checkExchange(e *Entity) string {
	name, at := e.Str("name"), e.Str("address")
	switch {
	case name == "":
		return "exchange requires a unique name"
	case c.addresses[at]:
		return "duplicate exchange address"
	case c.exchanges[name]:
		return "duplicate exchange name"
	case !address.IsPhase(int(e.Int("phase"))), !address.IsPhase(int(e.Int("alternatePhase"))):
		return badPhaseText
	}
	c.exchanges[name], c.addresses[at] = true, true
	return ""
}

// checkBinding returns the reason why a binding is invalid, or records it and returns "".
func (c *addressingChecker) checkBinding(e *Entity) string {
	exchange := e.Str("exchangeName")
	if !c.exchanges[exchange] {
		return "Named exchange does not exist"
	}
	if !address.IsPhase(int(e.Int("nextHopPhase"))) {
		return badPhaseText
	}
	key := "#"
	if e.Has("bindingKey") {
		key = e.Str("bindingKey")
	}
	binding := [4]string{exchange, key, e.Str("nextHopAddress"), fmt.Sprint(e.Int("nextHopPhase"))}
	if c.bindings[binding] {
		return "Next hop for key already exists"
	}
	c.bindings[binding] = true
	return ""
}
