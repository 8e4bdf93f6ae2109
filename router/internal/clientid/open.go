package clientid

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// This file has the client's side of unique client ids: the OASIS extension "Enforcing Connection
// Uniqueness" (QUEUE 10.1).

const (
	propEnforcementPolicy   amqp.Symbol = "sole-connection-enforcement-policy"
	propDetectionPolicy     amqp.Symbol = "sole-connection-detection-policy"
	propEstablishmentFailed amqp.Symbol = "amqp:connection-establishment-failed"

	policyCloseExisting uint32 = 1
	policyWeakDetection uint32 = 1
)

var (
	infoInvalidContainer = amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("invalid-field"), Value: amqp.Symbol("container-id")}}))
	infoEnforcement      = amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("sole-connection-enforcement"), Value: true}}))

	errEnforcementPolicy = &amqp.Error{Condition: amqp.ErrCondInvalidField,
		Description: string(propEnforcementPolicy) + " must be 0 (refuse-connection) or 1 (close-existing)"}
)

// IsDesired reports whether a client asks for a unique id. It also finds the capability in a list,
// which Proton for Python sends instead of an array.
func IsDesired(o *amqp.Open) bool {
	v, _ := o.DesiredCapabilities.Value()
	list, _ := v.(amqp.List)
	return o.DesiredCapabilities.HasSymbol(queuelink.SoleConnection) || slices.Contains(list, any(amqp.Symbol(queuelink.SoleConnection)))
}

// ParsePolicy reads the properties of a client's open. It takes any type of integer, because some
// libraries cannot choose one.
func ParsePolicy(properties amqp.Map) (closeExisting bool, err *amqp.Error) {
	v, _ := properties.Get(propEnforcementPolicy)
	switch v {
	case nil, uint8(0), uint16(0), uint32(0), uint64(0), int8(0), int16(0), int32(0), int64(0):
		return false, nil
	case uint8(1), uint16(1), uint32(1), uint64(1), int8(1), int16(1), int32(1), int64(1):
		return true, nil
	}
	return false, errEnforcementPolicy
}

// StateInOpen adds the capability and the policies in force to the router's open, and asks for
// frequent heartbeats.
func StateInOpen(ours *amqp.ConnConfig, closeExisting, refused bool) {
	v, _ := ours.Properties.Value()
	properties, _ := v.(amqp.Map)
	properties = append(properties, amqp.MapEntry{Key: propDetectionPolicy, Value: policyWeakDetection})
	if closeExisting {
		properties = append(properties, amqp.MapEntry{Key: propEnforcementPolicy, Value: policyCloseExisting})
	}
	if refused {
		properties = append(properties, amqp.MapEntry{Key: propEstablishmentFailed, Value: true})
	}
	ours.Properties = amqp.AppendValue(nil, properties)
	ours.OfferedCapabilities = amqp.AppendValue(nil, append(ours.OfferedCapabilities.Symbols(), queuelink.SoleConnection))
	ours.IdleTimeout = min(cmp.Or(ours.IdleTimeout, math.MaxUint32), uint32(timing.IDHeartbeat.Milliseconds()))
}

// errorForClient returns the error with which a connection loses its id, or is refused if it is
// opening. why completes the description.
func errorForClient(c *queuelink.IDClaim, why string) *amqp.Error {
	e := &amqp.Error{Condition: amqp.ErrCondResourceLocked, Info: infoEnforcement,
		Description: fmt.Sprintf("the client id %q %s", queuelink.Identifier(c.ID), why)}
	if c.Opening {
		e.Condition, e.Info = amqp.ErrCondInvalidField, infoInvalidContainer
	}
	return e
}
