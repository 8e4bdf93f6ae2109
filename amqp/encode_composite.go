package amqp

// composite writes a described list. Trailing nulls are dropped, as the
// standard allows (AMQP 1.0 part 1 §1.4).
type composite struct {
	b    []byte
	mark int // where the list begins
	n    int // fields written
	last int // fields up to the last that is not null
	end  int // length of b after the last non-null field
}

func beginComposite(b []byte, code byte) composite {
	b, mark := BeginCompound(append(b, codeDescribed, codeSmallUlong, code))
	return composite{b: b, mark: mark, end: len(b)}
}

func (c *composite) done() []byte { return EndList(c.b[:c.end], c.mark, c.last) }

func (c *composite) null() {
	c.b = append(c.b, codeNull)
	c.n++
}

// wrote notes that a field which is not null was appended to c.b.
func (c *composite) wrote() {
	c.n++
	c.last, c.end = c.n, len(c.b)
}

func (c *composite) mandatoryUint(v uint32) {
	c.b = appendUint(c.b, v)
	c.wrote()
}

func (c *composite) mandatoryString(v string) {
	c.b = AppendString(c.b, v)
	c.wrote()
}

func (c *composite) mandatorySymbol(v Symbol) {
	c.b = AppendSymbol(c.b, v)
	c.wrote()
}

func (c *composite) mandatoryBool(v bool) {
	c.b = AppendBool(c.b, v)
	c.wrote()
}

func (c *composite) mandatoryBinary(v []byte) {
	c.b = AppendBinary(c.b, v)
	c.wrote()
}

// flag writes a boolean whose default is false.
func (c *composite) flag(v bool) {
	if !v {
		c.null()
		return
	}
	c.mandatoryBool(true)
}

func (c *composite) bool(v Opt[bool]) {
	if !v.Set {
		c.null()
		return
	}
	c.mandatoryBool(v.V)
}

func (c *composite) ubyte(v Opt[uint8]) {
	if !v.Set {
		c.null()
		return
	}
	c.b = appendUbyte(c.b, v.V)
	c.wrote()
}

func (c *composite) ushort(v Opt[uint16]) {
	if !v.Set {
		c.null()
		return
	}
	c.b = appendUshort(c.b, v.V)
	c.wrote()
}

func (c *composite) uint(v Opt[uint32]) {
	if !v.Set {
		c.null()
		return
	}
	c.mandatoryUint(v.V)
}

func (c *composite) ulong(v Opt[uint64]) {
	if !v.Set {
		c.null()
		return
	}
	c.b = AppendUlong(c.b, v.V)
	c.wrote()
}

func (c *composite) timestamp(v Opt[Timestamp]) {
	if !v.Set {
		c.null()
		return
	}
	c.b = appendTimestamp(c.b, v.V)
	c.wrote()
}

func (c *composite) str(v Opt[string]) {
	if !v.Set {
		c.null()
		return
	}
	c.mandatoryString(v.V)
}

// text writes a string that is absent when empty.
func (c *composite) text(v string) { c.str(Opt[string]{v, v != ""}) }

// symbol writes a symbol that is absent when empty.
func (c *composite) symbol(v Symbol) {
	if v == "" {
		c.null()
		return
	}
	c.mandatorySymbol(v)
}

// binary writes octets that are absent when nil.
func (c *composite) binary(v []byte) {
	if v == nil {
		c.null()
		return
	}
	c.mandatoryBinary(v)
}

func (c *composite) raw(v Raw) {
	if v.IsNull() {
		c.null()
		return
	}
	c.b = append(c.b, v...)
	c.wrote()
}
