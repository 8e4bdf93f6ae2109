package gate

import (
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

var errTarget = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "policy violation on target"}

// CheckTarget returns the network-wide name of the address to which the peer sends an anonymous
// message or asks for a reply, or the reason why it may not (CFG P21). A tenant's targets may list
// the address with the tenant prefix.
func (who Principal) CheckTarget(written string) (address.Name, *amqp.Error) {
	name, full, err := who.Tenant.Parse(written)
	if err != nil {
		return address.Name{}, InvalidAddress(err)
	}
	if r := who.Renewal; r != nil && !who.Role.ofRouters() && name.String() == r.Address {
		return full, r.Refusal
	}
	if r := who.Rights; r != nil && !who.mayUse(r.Targets, written, name) && !who.mayUse(r.Targets, full.String(), full) {
		return full, errTarget
	}
	return full, nil
}

// CheckSend returns the network-wide name of an anonymous message's address, or the reason why the
// peer may not send there. home is the forwarding router. Unlike [Principal.CheckTarget], it also
// keeps the peer from the management agents that it may not use.
func (who Principal) CheckSend(home *address.Home, written string) (address.Name, *amqp.Error) {
	name, err := who.CheckTarget(written)
	if err == nil && who.agentRefusal(home, name) != "" {
		err = errTarget
	}
	if err == nil && !who.Role.ofRouters() && access.NamesConfiguration(name) {
		err = errSharedFile
	}
	return name, err
}

// HasLimitedTargets reports whether there is an address to which the peer may not send.
func (who Principal) HasLimitedTargets() bool {
	return who.Tenant != "" || (who.Rights != nil && !who.Rights.Targets.HasAll())
}

// MaySendTo reports whether the peer may send to a network-wide name.
func (who Principal) MaySendTo(name string) bool {
	full, err := who.CheckTarget(strings.TrimPrefix(name, string(who.Tenant)))
	return err == nil && full.String() == name
}

// MayUseBrokerAddress reports whether the peer's targets allow an address in the form that an
// external broker uses. It is false for a tenant, whose targets are relative to its address space.
func (who Principal) MayUseBrokerAddress(written string) bool {
	_, err := who.CheckTarget(written)
	return who.Tenant == "" && err == nil
}

// errSharedFile refuses a link or a client's message for the address at which routers exchange the shared
// file (CFG B44). Routers send there on anonymous links, where each message is checked.
var errSharedFile = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "the address is reserved for the routers' shared configuration"}
