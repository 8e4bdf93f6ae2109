package selector

import "qdrouter/amqp"

// A Message is what selectors need of an encoded message. [Index.Read] reads it once for all the
// selectors of an index.
type Message struct {
	deliveryCount uint32
	expires       amqp.Opt[int64] // the queued message's expiry in Unix milliseconds; see MatchQueued

	ends  [amqp.DepthAll]int // by depth, the offset after its last section
	valid amqp.Depth         // the sections of the lower depths were read, and are well-formed
	steps int                // budget steps spent on reading the message

	header     [lastHeaderField + 1]amqp.Raw
	properties [lastPropertiesField + 1]amqp.Raw

	// few and more hold the application properties that a selector refers to. The first properties
	// go into few, which needs no allocation.
	few   [8]property
	count int // number of properties in few
	more  map[string]amqp.Raw
}

type property struct {
	name  []byte
	value amqp.Raw
}

// The highest indexes in the header and properties lists that a selector can refer to.
const (
	lastHeaderField     = 3
	lastPropertiesField = 12
)

// Cost returns the number of budget steps that reading the message took.
func (m *Message) Cost() int { return m.steps }

// read reads the sections up to a depth, or as many of them as are well-formed. It keeps the
// application properties that are keys of wanted, and stops once it has taken more than maxSteps.
func (m *Message) read(payload []byte, depth amqp.Depth, wanted map[string]int, maxSteps int) {
	s, err := amqp.WalkMessage(payload, depth, true)
	for ; err != nil; s, err = amqp.WalkMessage(payload, depth, true) {
		if depth == amqp.DepthHeader {
			return
		}
		depth--
	}
	m.valid = depth + 1
	m.ends[amqp.DepthHeader] = s.Header.End
	m.ends[amqp.DepthProperties] = max(s.Header.End, s.DeliveryAnnotations.End, s.MessageAnnotations.End, s.Properties.End)
	m.ends[amqp.DepthApplicationProperties] = s.End
	readList(m.header[:], s.Header.Value(payload))
	readList(m.properties[:], s.Properties.Value(payload))
	if !s.ApplicationProperties.Present() {
		return
	}
	it, err := amqp.IterMap(s.ApplicationProperties.Value(payload))
	if err != nil {
		m.valid = amqp.DepthApplicationProperties
		return
	}
	for k, v, ok := it.Next(); ok; k, v, ok = it.Next() {
		name, _ := k.Text()
		if m.steps += 1 + len(name)/bytesPerStep; m.steps > maxSteps {
			return
		}
		if _, ok := wanted[string(name)]; ok {
			m.setProperty(name, v)
		}
	}
}

// readList fills fields with the first elements of a list, which may be absent.
func readList(fields []amqp.Raw, list amqp.Raw) {
	if list == nil {
		return
	}
	it, err := amqp.IterList(list)
	for i, ok := 0, err == nil; ok && i < len(fields); i++ {
		fields[i], ok = it.Next()
	}
}

// setProperty stores an application property. It replaces an earlier property with the same name.
func (m *Message) setProperty(name []byte, v amqp.Raw) {
	for i := range m.few[:m.count] {
		if string(m.few[i].name) == string(name) {
			m.few[i].value = v
			return
		}
	}
	if m.count < len(m.few) {
		m.few[m.count] = property{name, v}
		m.count++
		return
	}
	if m.more == nil {
		m.more = map[string]amqp.Raw{}
	}
	m.more[string(name)] = v
}

func (m *Message) property(name string) amqp.Raw {
	for i := range m.few[:m.count] {
		if string(m.few[i].name) == name {
			return m.few[i].value
		}
	}
	return m.more[name]
}

// valueOf returns the value of an identifier, and the steps that it takes to convert it.
func (m *Message) valueOf(n *identifier) (v value, steps int) {
	var raw amqp.Raw
	switch n.section {
	case application:
		if raw = m.property(n.text); raw != nil {
			v = decode(raw)
		}
		return v, 0
	case delivery:
		return n.conversion.apply(number(int64(m.deliveryCount))), 0
	case header:
		raw = m.header[n.field]
	case properties:
		raw = m.properties[n.field]
	}
	switch {
	case !raw.IsNull():
		v = n.conversion.decodeField(raw)
	case n.section == header && n.field == 0:
		v = n.conversion.apply(boolean(false))
	case n.section == header && n.field == 1:
		v = number(4)
	case n.conversion == asTimeOrZero:
		v = number(0)
	}
	return m.withExpiry(n, v), len(raw) / bytesPerStep
}

// withExpiry adjusts the value of a field to the expiry of a queued message. It clears the expiry
// fields of one that does not expire, and otherwise only fills in a missing JMSExpiration.
func (m *Message) withExpiry(n *identifier, v value) value {
	if !m.expires.Set {
		return v
	}
	switch n.text {
	case "JMSExpiration":
		if m.expires.V == 0 || v.integer == 0 {
			return number(m.expires.V)
		}
	case "amqp.ttl", "amqp.absolute_expiry_time":
		if m.expires.V == 0 && v.integer > 0 {
			return value{}
		}
	}
	return v
}
