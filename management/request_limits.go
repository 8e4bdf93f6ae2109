package management

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/management/internal/sections"
)

// This file bounds the names and patterns that requests have the router keep (docs/reference/details/limits.md).

const (
	maxTenantEntities = 1000 // of one type, when a tenant adds another
	maxTenantText     = 4096 // bytes of each text in its CREATE or UPDATE
)

// addressAttributes hold a name or pattern in every type that has them.
var addressAttributes = []string{"prefix", "pattern", "address", "addr", "topic", "deadLetterAddress", "expiryAddress", "forwardTo", "alternateAddress", "nextHopAddress", "bindingKey"}

var selectingAttributes = []string{"name", "identity", "to", "topic"}

// checkNameSizes refuses a client's request that would add a name or pattern past the limits, or that selects one which nothing can have.
func checkNameSizes(req *Request) *statusError {
	op := strings.ToUpper(req.text("operation"))
	namesQueue := op == opCreate && slices.ContainsFunc([]string{req.text("type"), req.text("entityType"), attributeText(req, "type")}, func(kind string) bool {
		return sections.IsListed(shortTypeName(kind))
	})
	check := func(attribute string, value any) *statusError {
		text := scalarText(value)
		adds := (op == opCreate || op == opUpdate) && slices.Contains(addressAttributes, attribute)
		if namesQueue && attribute == "name" {
			if topic := attributeText(req, "topic"); topic != "" && !strings.HasPrefix(text, topic+queuelink.DeclaredMark) {
				text = topic + queuelink.DeclaredMark + text
			}
			adds = true
		}
		if (adds && address.CheckSize(text) != nil) || (len(text) > address.MaxStoredBytes && slices.Contains(selectingAttributes, attribute)) {
			return badRequest("The %s is too long: %v", attribute, address.ErrTooLong)
		}
		return nil
	}
	for _, attribute := range selectingAttributes {
		if e := check(attribute, req.text(attribute)); e != nil {
			return e
		}
	}
	return checkBody(req, check)
}

// attributeText returns the last value of an attribute in the request's body, or "".
func attributeText(req *Request, attribute string) (text string) {
	body, _ := req.Body.(amqp.Map)
	for _, entry := range body {
		if name, _ := keyText(entry.Key); name == attribute {
			text = scalarText(fromAMQP(entry.Value))
		}
	}
	return text
}

func checkTenantTexts(req *Request) *statusError {
	check := func(name string, value any) *statusError {
		if size := len(scalarText(value)); size > maxTenantText {
			return badRequest("The %.100s has %d bytes, and a tenant's limit is %d", name, size, maxTenantText)
		}
		return nil
	}
	return cmp.Or(check("name", req.text("name")), checkBody(req, check))
}

// checkTenantRoom refuses a request after which a tenant would have too many entities of a type, or too costly patterns. own selects its
// rows, to which the request adds some.
func (a *Agent) checkTenantRoom(k *entityKind, req *Request, own func(table) table, added int) *statusError {
	rows := k.rows(a, viewer{Asker: req.From, space: tenantSpace(req)})
	if rows.Len()+added > maxTenantEntities && own(rows).Len()+added > maxTenantEntities {
		return &statusError{statusForbidden, fmt.Sprintf("A tenant may have at most %d entities of type %s", maxTenantEntities, k.Name)}
	}
	cost := address.Pattern(attributeText(req, "prefix") + attributeText(req, "pattern")).Cost()
	if cost == 0 || k.Name != "router.config.address" {
		return nil
	}
	rows = own(rows)
	for i := range rows.Len() {
		cost += address.Pattern(scalarText(rows.Value(i, "prefix")) + scalarText(rows.Value(i, "pattern"))).Cost()
	}
	if cost > address.MaxCost {
		return &statusError{statusForbidden, fmt.Sprint("For a tenant, ", address.ErrTooCostly)}
	}
	return nil
}

// ownerOfPatterns returns the tenant or group whose connection-scoped link routes share a limit, or "" for a requester without a policy.
func (a *Agent) ownerOfPatterns(req *Request) string {
	if rights := a.core.RightsOf(req.From.Connection); tenantSpace(req) == "" && rights != nil {
		return rights.Group
	}
	return tenantSpace(req)
}

func setsWaypoint(req *Request) bool {
	changes, _ := req.bodyMap(false)
	return isYes(changes["waypoint"])
}
