package control

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/linkstate"
)

// Encode returns a control message exactly as Qpid Dispatch 1.19 encodes it (IR 2.1, 2.3, 2.16).
// node is this router's "area/id".
func Encode(to string, m linkstate.Message, node string) []byte {
	w := compoundWriter{symbols: isMobileAddressMessage(m)}
	b := &w.b
	w.list(amqp.CodeHeader, 1)
	*b = amqp.AppendBool(*b, false)
	w.end()
	*b = append(*b, 0, 0x53, amqp.CodeMessageAnnotations)
	var entries, trace int
	*b, entries = amqp.BeginCompound(*b)
	*b = amqp.AppendSymbol(*b, annotation.KeyIngress)
	*b = amqp.AppendString(*b, node)
	*b = amqp.AppendSymbol(*b, annotation.KeyTrace)
	*b, trace = amqp.BeginCompound(*b)
	*b = amqp.AppendString(*b, node)
	*b = amqp.EndList(*b, trace, 1)
	*b = amqp.EndMap(*b, entries, 2)
	process := processOf(m)
	if w.symbols && process == 0 {
		w.list(amqp.CodeProperties, 3)
		*b = append(*b, 0x40, 0x40)
		*b = amqp.AppendString(*b, to)
	} else {
		w.list(amqp.CodeProperties, 6)
		*b = append(*b, 0x40, 0x40)
		*b = amqp.AppendString(*b, to)
		*b = append(*b, 0x40, 0x40)
		if process != 0 {
			*b = amqp.AppendUlong(*b, process)
		} else {
			*b = append(*b, 0x40)
		}
	}
	w.end()
	w.section(amqp.CodeApplicationProperties)
	w.begin(0xd1)
	w.key(linkstate.KeyOpcode)
	w.str(m.Opcode())
	w.end()
	w.section(amqp.CodeValue)
	w.begin(0xd1)
	switch m := m.(type) {
	case *linkstate.Hello:
		w.commonFields(m.ID, m.Version, m.Area)
		w.key(linkstate.KeyInstance)
		w.number(m.Instance)
		w.key(linkstate.KeySeen)
		w.strings(m.Seen)
	case *linkstate.RA:
		w.commonFields(m.ID, m.Version, m.Area)
		w.key(linkstate.KeyInstance)
		w.number(m.Instance)
		w.key(linkstate.KeyLSSeq)
		w.number(m.LSSeq)
		w.key(linkstate.KeyMobileSeq)
		w.number(m.MobileSeq)
	case *linkstate.LSU:
		w.commonFields(m.ID, m.Version, m.Area)
		w.key(linkstate.KeyInstance)
		w.number(m.Instance)
		w.key(linkstate.KeyLSSeq)
		w.number(m.LSSeq)
		w.key(linkstate.KeyLinkState)
		w.item()
		w.begin(0xd1)
		w.key(linkstate.KeyID)
		w.str(m.LinkState.ID)
		w.key(linkstate.KeyArea)
		w.str(m.LinkState.Area)
		w.key(linkstate.KeyLSSeq)
		w.number(m.LinkState.LSSeq)
		w.key(linkstate.KeyPeers)
		w.item()
		w.begin(0xd1)
		for _, p := range m.LinkState.Peers {
			w.str(p.ID)
			w.number(p.Cost)
		}
		w.end()
		w.end()
	case *linkstate.LSR:
		w.commonFields(m.ID, m.Version, m.Area)
	case *linkstate.MAR:
		w.commonFields(m.ID, m.Version, m.Area)
		w.key(linkstate.KeyHaveSeq)
		w.number(m.HaveSeq)
	case *linkstate.MAU:
		w.commonFields(m.ID, m.Version, m.Area)
		w.key(linkstate.KeyMobileSeq)
		w.number(m.MobileSeq)
		if m.Exist != nil {
			w.key(linkstate.KeyExist)
			w.strings(m.Exist)
			w.key(linkstate.KeyTreatments)
			w.treatments(m.Treatments)
		} else {
			w.key(linkstate.KeyTreatments)
			w.treatments(m.Treatments)
			w.key(linkstate.KeyAdd)
			w.strings(m.Add)
			w.key(linkstate.KeyDelete)
			w.strings(m.Delete)
		}
	}
	w.end()
	return w.b
}

// processOf returns the correlation-id of m, or 0 if it has none (IR 1.11).
func processOf(m linkstate.Message) uint64 {
	switch m := m.(type) {
	case *linkstate.RA:
		return m.Process
	case *linkstate.MAU:
		return m.Process
	}
	return 0
}

// A compoundWriter encodes lists and maps in their 32-bit forms, as 1.19 does.
type compoundWriter struct {
	b       []byte
	symbols bool // keys are symbols and numbers are longs, as in MAR and MAU
	open    []openCompound
}

type openCompound struct {
	at    int // offset of the size field
	items uint32
}

// section writes the descriptor of a message section.
func (w *compoundWriter) section(code byte) { w.b = append(w.b, 0, 0x53, code) }

// begin opens a list (0xd0) or map (0xd1).
func (w *compoundWriter) begin(code byte) {
	w.b = append(w.b, code, 0, 0, 0, 0, 0, 0, 0, 0)
	w.open = append(w.open, openCompound{at: len(w.b) - 8})
}

// list starts a section that is a list of a fixed number of items. The caller appends the items
// directly and calls end.
func (w *compoundWriter) list(section byte, items uint32) {
	w.section(section)
	w.begin(0xd0)
	w.open[len(w.open)-1].items = items
}

// end closes the innermost list or map, and fills in its size and count.
func (w *compoundWriter) end() {
	c := w.open[len(w.open)-1]
	w.open = w.open[:len(w.open)-1]
	size := uint32(len(w.b) - c.at - 4)
	for i := range 4 {
		w.b[c.at+i] = byte(size >> (24 - 8*i))
		w.b[c.at+4+i] = byte(c.items >> (24 - 8*i))
	}
}

// item counts one more element of the innermost list or map. It writes nothing.
func (w *compoundWriter) item() { w.open[len(w.open)-1].items++ }

func (w *compoundWriter) key(k string) {
	w.item()
	if w.symbols {
		w.b = amqp.AppendSymbol(w.b, k)
	} else {
		w.b = amqp.AppendString(w.b, k)
	}
}

func (w *compoundWriter) str(s string) {
	w.item()
	w.b = amqp.AppendString(w.b, s)
}

func (w *compoundWriter) number(n int64) {
	w.item()
	if w.symbols || n != int64(int32(n)) {
		w.b = amqp.AppendLong(w.b, n)
	} else {
		w.b = amqp.AppendInt(w.b, int32(n))
	}
}

func (w *compoundWriter) commonFields(id string, version int64, area string) {
	w.key(linkstate.KeyID)
	w.str(id)
	w.key(linkstate.KeyVersion)
	w.number(version)
	w.key(linkstate.KeyArea)
	w.str(area)
}

func (w *compoundWriter) strings(list []string) {
	w.item()
	if len(list) == 0 && !w.symbols {
		w.b = append(w.b, 0x45)
		return
	}
	w.begin(0xd0)
	for _, s := range list {
		w.str(s)
	}
	w.end()
}

func (w *compoundWriter) treatments(list []linkstate.Treatment) {
	w.item()
	w.begin(0xd0)
	for _, h := range list {
		w.item()
		w.b = amqp.AppendInt(w.b, int32(h))
	}
	w.end()
}
