package amqp

import "strings"

// symbolArray is an encoded array of symbols.
type symbolArray struct {
	code  byte // constructor of the elements
	count int
	body  []byte // the elements
}

// rawSymbols validates v as an array of symbols.
func rawSymbols(v Raw) (a symbolArray, ok bool) {
	if len(v) == 0 || v[0] != codeArray8 && v[0] != codeArray32 || skip(v, MaxDepth) != len(v) {
		return a, false
	}
	count, body, _ := compoundBody(v[0], v[1:])
	if body[0] != codeSym8 && body[0] != codeSym32 {
		return a, false
	}
	return symbolArray{body[0], count, body[1:]}, true
}

// nextText takes the next symbol off the array.
func (a *symbolArray) nextText() (text []byte, ok bool) {
	if a.count == 0 {
		return nil, false
	}
	text, n := varBody(a.code, a.body)
	a.body = a.body[n:]
	a.count--
	return text, true
}

// toString is string(b), copied in chunks. A single copy of several megabytes cannot be preempted and could stall all other
// goroutines.
func toString(b []byte) string {
	const piece = 64 << 10
	if len(b) <= piece {
		return string(b)
	}
	var s strings.Builder
	s.Grow(len(b))
	for len(b) > 0 {
		n := min(len(b), piece)
		s.Write(b[:n])
		b = b[n:]
	}
	return s.String()
}

// rawText returns the octets of a string, symbol or binary: a value with one of
// these two constructors.
func rawText(v Raw, code8, code32 byte) (text []byte, ok bool) {
	if len(v) == 0 || v[0] != code8 && v[0] != code32 || skip(v, 0) != len(v) {
		return nil, false
	}
	text, _ = varBody(v[0], v[1:])
	return text, true
}

func rawString(v Raw) (string, bool) {
	s, ok := rawText(v, codeStr8, codeStr32)
	return string(s), ok
}

func rawSymbol(v Raw) (Symbol, bool) {
	s, ok := rawText(v, codeSym8, codeSym32)
	return Symbol(s), ok
}

// rawBinary returns octets that share memory with v and are not nil.
func rawBinary(v Raw) ([]byte, bool) { return rawText(v, codeBin8, codeBin32) }

// rawUint does not allocate, unlike rawScalar. Neither do rawBool and rawUbyte. Transfer, Disposition and Flow depend on that.
func rawUint(v Raw) (uint32, bool) {
	u, n := uintAt(v, 0)
	return uint32(u), n > 0 && u != noUint
}

func rawBool(v Raw) (bool, bool) {
	b, _ := boolAt(v, 0)
	return b.V, b.Set
}

func rawUbyte(v Raw) (uint8, bool) {
	if v[0] != codeUbyte {
		return 0, false
	}
	return v[1], true
}

// rawScalar returns the value if it has the Go type T.
func rawScalar[T any](v Raw) (T, bool) {
	var zero T
	if layouts[v[0]] >= layoutVar8 || layouts[v[0]] == layoutUnknown {
		return zero, false
	}
	value, _ := build(v[0], v[1:])
	t, ok := value.(T)
	return t, ok
}

func rawUshort(v Raw) (uint16, bool) { return rawScalar[uint16](v) }

func rawUlong(v Raw) (uint64, bool) { return rawScalar[uint64](v) }

func rawTimestamp(v Raw) (Timestamp, bool) { return rawScalar[Timestamp](v) }

func isMap(v Raw) bool { return v[0] == codeMap8 || v[0] == codeMap32 }

func isDescribed(v Raw) bool { return v[0] == codeDescribed }

// isCapabilities accepts symbols. It also accepts lists and arrays of other types, because clients send them; they name no
// capability and are not an error (RT E1).
func isCapabilities(v Raw) bool {
	if isSymbols(v) || len(v) == 0 {
		return true
	}
	switch v[0] {
	case codeArray8, codeArray32, codeList0, codeList8, codeList32:
		return true
	}
	return false
}

// isSymbols accepts a single symbol or an array of symbols.
func isSymbols(v Raw) bool {
	if v[0] == codeSym8 || v[0] == codeSym32 {
		return true
	}
	_, ok := rawSymbols(v)
	return ok
}

// fields reads the fields of a composite one after the other. The first error
// sticks; done returns it.
type fields struct {
	name string // of the composite
	it   ListIter
	err  *Error
}

// readComposite validates the described list at the start of b, which must have the descriptor code and at most maxFields fields,
// and returns its length.
func readComposite(b []byte, code uint64, name string, maxFields int) (f fields, n int, err error) {
	if n = skip(b, MaxDepth); n < 0 {
		return f, 0, withTypeName(name, skipError(n))
	}
	if f, err = openComposite(b[:n], code, name, maxFields); err != nil {
		return f, 0, err
	}
	return f, n, nil
}

// openComposite is readComposite for a value that has already been validated, such as a field.
func openComposite(v Raw, code uint64, name string, maxFields int) (f fields, err error) {
	got, d := descriptor(v)
	if d < 0 {
		return f, withTypeName(name, skipError(d))
	}
	if got != code {
		return f, decodeErrorf("%s: wrong descriptor", name)
	}
	it, err := IterList(v[d:])
	if err != nil || v[d] == codeNull {
		return f, decodeErrorf("%s: not a list", name)
	}
	if it.Len() > maxFields {
		return f, decodeErrorf("%s: %d fields, only %d are defined", name, it.Len(), maxFields)
	}
	return fields{name: name, it: it}, nil
}

// withTypeName adds to an error the name of the type that could not be decoded.
func withTypeName(name string, e *Error) *Error {
	e.Description = name + ": " + e.Description
	return e
}

// next returns the next field, nil for one that is absent or null. readComposite has checked them all.
func (f *fields) next() Raw {
	if f.it.left == 0 {
		return nil
	}
	n := width(f.it.rest)
	v := Raw(f.it.rest[:n:n])
	f.it.rest = f.it.rest[n:]
	f.it.left--
	if v.IsNull() {
		return nil
	}
	return v
}

func (f *fields) fail(field, what string) {
	if f.err == nil {
		f.err = decodeErrorf("%s: %s %s", f.name, field, what)
	}
}

func (f *fields) done() error {
	if f.err != nil {
		return f.err
	}
	return nil
}

// raw returns the next field as it is, if it is of the right type.
func (f *fields) raw(field string, is func(Raw) bool) Raw {
	v := f.next()
	if v == nil {
		return nil
	}
	if !is(v) {
		f.fail(field, "has the wrong type")
		return nil
	}
	return v
}

// optionalField returns the next field, which may be absent.
func optionalField[T any](f *fields, field string, read func(Raw) (T, bool)) Opt[T] {
	v := f.next()
	if v == nil {
		return Opt[T]{}
	}
	t, ok := read(v)
	if !ok {
		f.fail(field, "has the wrong type")
	}
	return Opt[T]{t, ok}
}

// requiredField returns the next field, and records an error if it is absent.
func requiredField[T any](f *fields, field string, read func(Raw) (T, bool)) T {
	o := optionalField(f, field, read)
	if !o.Set {
		f.fail(field, "is missing")
	}
	return o.V
}
