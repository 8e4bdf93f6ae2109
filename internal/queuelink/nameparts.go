package queuelink

import "qdrouter/amqp"

const propertyNameParts amqp.Symbol = "qd.name-parts"

// NameParts divide the name LINK@CLIENT@EDGE that the routed link of an edge router's client gets.
// Each part may contain "@".
type NameParts struct {
	Link, Client int // the lengths of LINK and of LINK@CLIENT, in bytes
}

// Names returns LINK@CLIENT and LINK@EDGE. ok is false if the parts do not fit the name.
func (p NameParts) Names(name string) (client, asDispatch string, ok bool) {
	if p.Link < 0 || p.Link >= p.Client || p.Client > len(name) || name[p.Link] != '@' {
		return "", "", false
	}
	return name[:p.Client], name[:p.Link] + name[p.Client:], true
}

// AddTo returns link properties that include the parts.
func (p NameParts) AddTo(properties amqp.Raw) amqp.Raw {
	return withProperty(properties, propertyNameParts, amqp.List{uint32(p.Link), uint32(p.Client)})
}

// CutNameParts returns the division of a link's name that [NameParts.AddTo] has added to link
// properties, and the other properties.
func CutNameParts(properties amqp.Raw) (p NameParts, rest amqp.Raw) {
	fields, rest := cutProperty(properties, propertyNameParts)
	if len(fields) >= 2 {
		link, _ := fields[0].(uint32)
		client, _ := fields[1].(uint32)
		p = NameParts{int(link), int(client)}
	}
	return p, rest
}
