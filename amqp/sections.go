package amqp

// Depth says how far WalkMessage goes: up to and including a section.
type Depth uint8

// The depths.
const (
	DepthHeader Depth = iota
	DepthMessageAnnotations
	DepthProperties
	DepthApplicationProperties
	DepthAll // body and footer too
)

// lastCode is the last section within each depth.
var lastCode = [...]uint64{
	DepthHeader:                CodeHeader,
	DepthMessageAnnotations:    CodeMessageAnnotations,
	DepthProperties:            CodeProperties,
	DepthApplicationProperties: CodeApplicationProperties,
	DepthAll:                   CodeFooter,
}

// Range is the position of a section in an encoded message, including its constructor. The zero Range is an absent section.
type Range struct{ Start, End int }

// Present reports whether the message has the section.
func (r Range) Present() bool { return r.End > r.Start }

// Value returns the section without its descriptor, for example a list or a map. b is the message that was walked.
func (r Range) Value(b []byte) Raw {
	if !r.Present() {
		return nil
	}
	b = b[r.Start:r.End:r.End]
	_, n := descriptor(b)
	return Raw(b[n:])
}

// Sections is where the sections of a message are (AMQP 1.0 part 3 §3.2).
//
//	[header] [delivery-annotations] [message-annotations]
//	[properties] [application-properties] body [footer]
type Sections struct {
	Header                Range
	DeliveryAnnotations   Range
	MessageAnnotations    Range
	Properties            Range
	ApplicationProperties Range
	BodyRange             Range // all sections of the body; needs DepthAll
	Footer                Range // needs DepthAll

	// Body is where the body begins, or in a message without one the footer or
	// the end. It is -1 if the walk ended before it was known.
	Body int

	// End is the offset after the last section in the ranges above. Any missing section up to the walk's depth would belong at or
	// before it.
	End int
}

// WalkMessage finds the sections of the message at b up to depth, without
// decoding them and without allocation. It ends when they are all known, which
// may take the descriptor of a later section; that section and what follows it
// stay unread. complete says that b is the whole message; otherwise more of it
// may follow, and the error is ErrNeedMore while b does not reach far enough.
//
// The sections walked are checked: their order, that each is the list, map or
// binary it must be, and all lengths in it. A message that fails this, and a
// complete one that is empty, is an *Error amqp:decode-error "invalid message
// format" (RT E54, CFG R29, FC U02), also when more octets could follow. A
// complete message may end without a body.
func WalkMessage(b []byte, depth Depth, complete bool) (s Sections, err error) {
	s.Body = -1
	last := lastCode[depth]
	var prev uint64
	for pos := 0; ; {
		code, n := sectionCode(b[pos:])
		switch {
		case n == skipShort && !complete:
			s.End = pos
			return s, ErrNeedMore
		case n == skipShort && pos == len(b) && pos > 0:
			s.End = pos
			if s.Body < 0 {
				s.Body = pos
			}
			return s, nil
		case n < 0 || code < CodeHeader || code > CodeFooter || !mayFollow(prev, code):
			return Sections{Body: -1}, invalidMessage()
		}
		if code > last {
			s.End = pos
			if code >= CodeData {
				s.Body = pos
			}
			return s, nil
		}
		n = skipSection(code, b[pos+n:], n)
		if n == skipShort && !complete {
			s.End = pos
			return s, ErrNeedMore
		}
		if n < 0 {
			return Sections{Body: -1}, invalidMessage()
		}
		s.set(code, Range{pos, pos + n})
		prev = code
		pos += n
		if code == last {
			if code == CodeFooter && pos < len(b) {
				return Sections{Body: -1}, invalidMessage()
			}
			s.End = pos
			return s, nil
		}
	}
}

// BeginsBehind reports whether the first section of the message b comes after depth, so that WalkMessage would find no sections.
func BeginsBehind(b []byte, depth Depth) bool {
	code, _ := sectionCode(b)
	return code > lastCode[depth] && code <= CodeFooter
}

// sectionCode is descriptor with a fast path for the usual encoding.
func sectionCode(b []byte) (code uint64, n int) {
	if len(b) >= 3 && b[0] == codeDescribed && b[1] == codeSmallUlong {
		return uint64(b[2]), 3
	}
	return descriptor(b)
}

// mayFollow reports whether section code may follow section prev. Sections are in the order of their codes, there is one kind of
// body, and only data and sequence sections repeat.
func mayFollow(prev, code uint64) bool {
	if prev >= CodeData && code < CodeFooter {
		return code == prev && code != CodeValue
	}
	return code > prev
}

// skipSection returns the length of a section whose value follows a descriptor of n octets at b, or a failure of skip.
func skipSection(code uint64, b []byte, n int) int {
	if len(b) == 0 {
		return skipShort
	}
	var ok bool
	switch c := b[0]; code {
	case CodeHeader, CodeProperties, codeSequence:
		ok = c == codeList8 || c == codeList32 || c == codeList0
	case CodeData:
		ok = c == codeBin8 || c == codeBin32
	case CodeValue:
		ok = true
	default:
		ok = c == codeMap8 || c == codeMap32
	}
	if !ok {
		return skipBad
	}
	v := skip(b, MaxDepth)
	if v < 0 {
		return v
	}
	return n + v
}

// set notes where a section is.
func (s *Sections) set(code uint64, r Range) {
	switch code {
	case CodeHeader:
		s.Header = r
	case CodeDeliveryAnnotations:
		s.DeliveryAnnotations = r
	case CodeMessageAnnotations:
		s.MessageAnnotations = r
	case CodeProperties:
		s.Properties = r
	case CodeApplicationProperties:
		s.ApplicationProperties = r
	case CodeFooter:
		s.Footer = r
		if s.Body < 0 {
			s.Body = r.Start
		}
	default:
		if !s.BodyRange.Present() {
			s.BodyRange.Start = r.Start
			s.Body = r.Start
		}
		s.BodyRange.End = r.End
	}
}

// Priority returns the priority in the header of the message b. ok is false if the header or priority is absent, or the priority is
// not a ubyte.
func (s *Sections) Priority(b []byte) (priority uint8, ok bool) {
	v := listField(s.Header.Value(b), 1)
	if len(v) != 2 || v[0] != codeUbyte {
		return 0, false
	}
	return v[1], true
}

// LowerPriority changes the priority in the header of the message b to limit, if it is higher.
func (s *Sections) LowerPriority(b []byte, limit uint8) {
	if priority, ok := s.Priority(b); ok && priority > limit {
		listField(s.Header.Value(b), 1)[1] = limit
	}
}

// To returns the address in the properties of the message b, sharing memory with it. ok is false if there is none. A value that is
// not a string gives the same error as WalkMessage.
func (s *Sections) To(b []byte) (to []byte, ok bool, err error) {
	return textField(listField(s.Properties.Value(b), 2), codeStr8, codeStr32)
}

// UserID returns the user ID in the properties of the message b, sharing memory with it. ok is false if there is none. A value that
// is not a binary gives the same error as WalkMessage.
func (s *Sections) UserID(b []byte) (id []byte, ok bool, err error) {
	return textField(listField(s.Properties.Value(b), 1), codeBin8, codeBin32)
}

// ReplyTo returns the reply address in the properties of the message b, sharing memory with it. ok is false if there is none. A
// value that is not a string gives the same error as WalkMessage.
func (s *Sections) ReplyTo(b []byte) (to []byte, ok bool, err error) {
	return textField(listField(s.Properties.Value(b), 4), codeStr8, codeStr32)
}

// Subject returns the subject in the properties of the message b, sharing memory with it. ok is false if there is none. A value
// that is not a string gives the same error as WalkMessage.
func (s *Sections) Subject(b []byte) (subject []byte, ok bool, err error) {
	return textField(listField(s.Properties.Value(b), 3), codeStr8, codeStr32)
}

// GroupID returns the group-id in the properties of the message b, sharing memory with it. It is empty if there is none, or if the
// value is neither a string nor a symbol.
func (s *Sections) GroupID(b []byte) []byte {
	id, _ := listField(s.Properties.Value(b), 10).Text()
	return id
}

func textField(v Raw, code8, code32 byte) (text []byte, ok bool, err error) {
	if v.IsNull() {
		return nil, false, nil
	}
	if text, ok = rawText(v, code8, code32); !ok {
		return nil, false, invalidMessage()
	}
	return text, true, nil
}

// listField returns the field i of a list that was checked, nil if absent.
func listField(list Raw, i int) Raw {
	it, err := IterList(list)
	if err != nil {
		return nil
	}
	for range i {
		it.Next()
	}
	v, _ := it.Next()
	return v
}

// IsDurable reports whether an encoded message starts with a header that marks it as durable.
func IsDurable(message []byte) bool {
	if code, _ := descriptor(message); code != CodeHeader { // an error would allocate
		return false
	}
	var h Header
	_, err := h.Decode(message)
	return err == nil && h.Durable
}
