package config

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/base/spelling"
)

// maxVhostConnections bounds the connection limits of vhosts and groups, so that management
// can report them as an AMQP int (CFG 7.1).
const maxVhostConnections = math.MaxInt32

// CheckVhost validates one vhost in isolation (CFG 7.1, P1, P2, P19, P20). It skips remoteHosts, which needs name resolution. The
// error is a PolicyError.
func CheckVhost(e *Entity) ([]Warning, error) {
	var c vhostChecker
	if reason := c.checkSettings(e); reason != "" {
		return c.warnings, policyErrorf("Policy '%s' is invalid: %s", e.Str("hostname"), reason)
	}
	return c.warnings, nil
}

type vhostChecker struct{ warnings []Warning }

// checkSettings returns the reason why a vhost is invalid, or "".
func (c *vhostChecker) checkSettings(e *Entity) string {
	host := e.Str("hostname")
	for _, limit := range []string{"maxConnections", "maxConnectionsPerUser", "maxConnectionsPerHost"} {
		if msg := checkLimit(e.Attrs[limit], maxVhostConnections); msg != "" {
			return fmt.Sprintf("Policy vhost '%s' option '%s' has error '%s'.", host, limit, msg)
		}
	}
	if e.Has("maxMessageSize") {
		if msg := checkLimit(e.Attrs["maxMessageSize"], 0); msg != "" {
			return fmt.Sprintf("Policy vhost '%s' option 'maxMessageSize' has error '%s'.", host, msg)
		}
	}
	seen := map[string]bool{}
	for _, alias := range e.aliases() {
		switch {
		case alias == host:
			return fmt.Sprintf("Policy vhost '%s' option 'aliases' value '%s' duplicates vhost name", host, alias)
		case seen[alias]:
			return fmt.Sprintf("Policy vhost '%s' option 'aliases' value '%s' is duplicated", host, alias)
		}
		seen[alias] = true
	}

	groups := e.Map("groups")
	groupOf := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		where := fmt.Sprintf("Policy vhost '%s' user group '%s'", host, name)
		group, ok := groups[name].(map[string]any)
		if !ok {
			return where + " must be a map"
		}
		if msg := c.checkGroup(where, group); msg != "" {
			return where + " " + msg
		}
		users := splitList(group["users"], ",")
		slices.Sort(users)
		for _, user := range slices.Compact(users) {
			if other, ok := groupOf[user]; ok {
				return fmt.Sprintf("Policy vhost '%s' user '%s' is in multiple user groups '%s' and '%s'", host, user, other, name)
			}
			groupOf[user] = name
		}
	}
	if _, ok := groups["$default"]; !ok && e.Bool("allowUnknownUser") {
		return fmt.Sprintf("Policy vhost '%s' allows connections by default but default settings are not defined", host)
	}
	return ""
}

// groupSettings are the names of the settings that a group may have.
var groupSettings = func() (names []string) {
	for _, a := range groupType.AllAttributes() {
		if a.Name != "name" && a.Name != "identity" && a.Name != "type" {
			names = append(names, a.Name)
		}
	}
	return names
}()

// checkGroup returns the reason why the settings of a group are invalid, or "".
func (c *vhostChecker) checkGroup(where string, group map[string]any) string {
	for _, key := range slices.Sorted(maps.Keys(group)) {
		value := group[key]
		if !slices.Contains(groupSettings, key) {
			text := fmt.Sprintf("%s option '%s' is ignored.", where, key)
			if hint := spelling.Closest(key, groupSettings); hint == "managementScope" || hint == "tokenGroups" { // ignoring it would grant more rights
				return fmt.Sprintf("option '%s' is unknown. (did you mean '%s'?)", key, hint)
			} else if hint != "" {
				text = fmt.Sprintf("%s option '%s' is ignored. (did you mean '%s'?)", where, key, hint)
			}
			c.warnings = append(c.warnings, Warning{Module: "POLICY", Level: "warning", Text: text})
			continue
		}
		a := groupType.Attribute(key)
		switch a.Type {
		case Integer:
			if a.New && isFraction(value) { // 1.19 truncates it, but a rate of 0.5 would become no limit
				return fmt.Sprintf("option '%s' has illegal value '%v'. It must be a whole number.", key, value)
			}
			limit := int64(0)
			if key == "maxConnectionsPerUser" || key == "maxConnectionsPerHost" {
				limit = maxVhostConnections
			}
			if n, msg := a.toInteger(value); msg == "" && a.Amount {
				value = n
			}
			if msg := checkLimit(value, limit); msg != "" {
				return fmt.Sprintf("option '%s' has error '%s'.", key, msg)
			}
			if n, _ := toInt(value); key == "maxPriority" && value != nil && (n < 4 || n > 9) {
				return fmt.Sprintf("option '%s' has illegal value '%v'. It must be 4 to 9, because a message without a priority has 4.", key, value)
			}
		case Boolean:
			if _, ok := value.(bool); !ok {
				if _, isText := value.(string); !isText {
					return fmt.Sprintf("option '%s' has illegal boolean value '%v'.", key, value)
				}
				if _, msg := toBool(value); msg != "" {
					return fmt.Sprintf("option '%s' has illegal boolean value '%v'.", key, value)
				}
			}
		case Enum:
			if text, _ := value.(string); !slices.Contains(a.Enum, text) {
				return fmt.Sprintf("option '%s' has illegal value '%v'. It must be one of %s.", key, value, strings.Join(a.Enum, ", "))
			}
		case String:
			if msg := checkList(key, value); msg != "" {
				return msg
			}
		}
	}
	for _, pair := range [][2]string{{"sources", "sourcePattern"}, {"targets", "targetPattern"}} {
		if group[pair[0]] != nil && group[pair[1]] != nil {
			return fmt.Sprintf("specifies conflicting '%s' and '%s' attributes. Use only one or the other.", pair[0], pair[1])
		}
	}
	return ""
}

func isFraction(value any) bool {
	n, err := strconv.ParseFloat(fmt.Sprint(value), 64)
	return err == nil && n != math.Trunc(n)
}

// checkList checks a list of users, hosts or addresses (CFG P19, P20).
func checkList(key string, value any) string {
	switch value := value.(type) {
	case string:
	case []any:
		for _, item := range value {
			if _, ok := item.(string); !ok {
				return fmt.Sprintf("option '%s' has illegal value '%v' in its list. Each must be text.", key, item)
			}
		}
	default:
		return fmt.Sprintf("option '%s' has illegal value '%v'. Type must be 'str' or 'list'.", key, value)
	}
	if key == "users" || key == "remoteHosts" {
		return ""
	}
	if key == "tokenGroups" {
		return checkTokenGroups(splitList(value, ","))
	}
	check := address.CheckItem
	if strings.HasSuffix(key, "Pattern") {
		check = address.CheckPatternItem
	}
	for _, item := range splitList(value, ",") {
		if err := check(item); err != nil {
			return fmt.Sprintf("policy key '%s' item '%s' %v", key, item, err)
		}
	}
	return ""
}

// checkLimit returns why a value is not an integer from 0 to limit, or "". A limit of 0 means no upper bound.
func checkLimit(value any, limit int64) string {
	if value == nil {
		return ""
	}
	n, msg := toInt(value)
	switch {
	case msg != "":
		return fmt.Sprintf("Value '%v' does not resolve to an integer.", value)
	case n < 0:
		return fmt.Sprintf("Value '%v' is below minimum '0'.", value)
	case limit > 0 && n > limit:
		return fmt.Sprintf("Value '%v' is above maximum '%d'.", value, limit)
	}
	return ""
}
