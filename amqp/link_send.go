package amqp

import (
	"encoding/binary"
	"slices"
)

// Credit returns how many more deliveries we may send.
func (l *Link) Credit() uint32 { return l.credit }

// setCredit applies a flow in which the receiver had the given credit left after count deliveries (part 2 §2.6.7).
func (l *Link) setCredit(count Serial, credit uint32) {
	unseen := int64(l.deliveryCount.Diff(count))
	l.credit = uint32(min(max(int64(credit)-unseen, 0), 1<<32-1))
}

// Drained returns all remaining credit in response to a drain (part 2 §2.6.7) and schedules a flow.
func (l *Link) Drained() { l.DrainedBy(l.credit) }

// DrainedBy returns up to n credit and schedules a flow.
func (l *Link) DrainedBy(n uint32) {
	n = min(n, l.credit)
	l.deliveryCount += Serial(n)
	l.credit -= n
	l.FlowDue()
}

// DeliveryCount returns the delivery-count of a sending link.
func (l *Link) DeliveryCount() Serial { return l.deliveryCount }

// OutDelivery holds the transfer fields of an outgoing delivery.
type OutDelivery struct {
	Tag     uint64 // sent as 8 octets; unique on the link among unsettled deliveries
	RawTag  []byte // sent instead of Tag, when not nil; at most MaxTag octets
	Format  uint32
	Settled bool
	State   Raw  // sent with the first frame, or in a disposition if it does not fit
	Resume  bool // resumes an unsettled delivery of the link's earlier attachment (part 2 §2.6.13)
}

// MaxTag is the maximum length of a delivery tag in octets (AMQP 1.0 part 2 §2.8.7).
const MaxTag = 32

// maxTransferHead bounds the octets before the payload of a transfer without state.
const maxTransferHead = FrameHeaderSize + transferFixed + MaxTag

// Fits reports whether a delivery with that many payload octets fits in one frame.
func (l *Link) Fits(octets int) bool { return octets <= l.Session.Conn.frameLimit()-maxTransferHead }

// Send encodes a whole delivery in one frame and returns its ID. The payload is the concatenation of p1, p2 and p3. The caller must
// have checked Credit, Session.OutWindow and Fits.
func (l *Link) Send(d *OutDelivery, p1, p2, p3 []byte) Serial {
	l.Session.keepOrder()
	if d.State != nil || d.Resume || l.Session.Conn.Trace != nil {
		l.Start(d)
		if d.State != nil && !l.Fits(len(p1)+len(p2)+len(p3)+len(d.State)) {
			l.sendStateSeparately(d)
			d = &OutDelivery{Tag: d.Tag, RawTag: d.RawTag, Format: d.Format, Settled: d.Settled, Resume: d.Resume}
		}
		if rest := l.sendFrame(d, true, true, false, p1, p2, p3); rest > 0 {
			panic("amqp: Send of more than a frame")
		}
		return l.outID
	}
	s := l.Session
	c := s.Conn
	id := s.nextDeliveryID
	s.nextDeliveryID++
	s.nextOutgoingID++
	l.deliveryCount++
	l.credit--
	start := len(c.Out)
	if most := maxTransferHead + len(p1) + len(p2) + len(p3); cap(c.Out)-start < most {
		c.Out = slices.Grow(c.Out, most)
	}
	b := c.Out[start:cap(c.Out)]
	n := l.putTransferHead(b, id, d)
	n += copy(b[n:], p1)
	if p2 != nil {
		n += copy(b[n:], p2)
	}
	if p3 != nil {
		n += copy(b[n:], p3)
	}
	binary.BigEndian.PutUint32(b, uint32(n))
	c.Out = c.Out[:start+n]
	return id
}

// putTransferHead writes the frame header, except its size field, and the transfer of a single-frame delivery without state. It
// returns their length. b must hold maxTransferHead octets.
func (l *Link) putTransferHead(b []byte, id Serial, d *OutDelivery) int {
	const head = FrameHeaderSize + 6
	_ = b[maxTransferHead-1]
	binary.BigEndian.PutUint64(b[4:], 2<<56|uint64(l.Session.channel)<<32|codeDescribed<<24|codeSmallUlong<<16|CodeTransfer<<8|codeList8)
	if d.RawTag == nil && l.handle < 256 && d.Format == 0 { // the common case has a fixed layout
		const elements = 2 + 5 + 10 + 1 + 1
		binary.BigEndian.PutUint32(b[12:], (elements+1)<<24|5<<16|codeSmallUint<<8|l.handle)
		b[head+2] = codeUint
		binary.BigEndian.PutUint32(b[head+3:], uint32(id))
		b[head+7], b[head+8] = codeBin8, 8
		binary.BigEndian.PutUint64(b[head+9:], d.Tag)
		b[head+17], b[head+18] = codeUint0, boolCode(d.Settled)
		return head + elements
	}
	b[13] = 5
	i := putUint(b, head, l.handle)
	i = putUint(b, i, uint32(id))
	b[i] = codeBin8
	if d.RawTag == nil {
		b[i+1] = 8
		binary.BigEndian.PutUint64(b[i+2:], d.Tag)
		i += 10
	} else {
		b[i+1] = byte(len(d.RawTag))
		i += 2 + copy(b[i+2:], d.RawTag)
	}
	i = putUint(b, i, d.Format)
	b[i] = boolCode(d.Settled)
	i++
	b[12] = byte(i - head + 1)
	return i
}

// sendStateSeparately sends a state that does not fit in the transfer as a disposition. The receiver has no use for the state of a
// settled delivery.
func (l *Link) sendStateSeparately(d *OutDelivery) {
	if !d.Settled {
		l.Session.Dispose(RoleSender, l.outID, l.outID, false, append(Raw(nil), d.State...))
	}
}

// Start begins a multi-frame delivery, consuming an ID and one credit. Call SendFrames next.
func (l *Link) Start(d *OutDelivery) Serial {
	s := l.Session
	l.outID = s.nextDeliveryID
	s.nextDeliveryID++
	l.deliveryCount++
	l.credit--
	return l.outID
}

// SendFrames encodes payload for the delivery begun with Start, in as many frames as the session window and room octets of output
// allow. It returns the number of payload octets sent. first means that no frame of the delivery has been sent yet, and last that
// payload ends the delivery. The delivery is complete when last is set and all of payload was sent.
func (l *Link) SendFrames(d *OutDelivery, first, last bool, payload []byte, room int) (sent int, started bool) {
	l.Session.keepOrder()
	c := l.Session.Conn
	limit := len(c.Out) + room
	for l.Session.OutWindow() > 0 && len(c.Out) < limit {
		rest := l.sendFrame(d, first, last, false, payload[sent:], nil, nil)
		started = true
		first = false
		sent = len(payload) - rest
		if rest == 0 {
			break
		}
	}
	return sent, started
}

// Abort aborts the delivery in progress (part 2 §2.6.14). If the session window is closed, the abort is the first transfer sent
// when it reopens.
func (l *Link) Abort(*OutDelivery) {
	if l.Session.OutWindow() == 0 {
		l.Session.aborts = append(l.Session.aborts, l)
		return
	}
	l.sendAbort()
}

// AbortWaits reports whether an abort waits for the window.
func (s *Session) AbortWaits() bool { return len(s.aborts) > 0 }

func (l *Link) sendAbort() {
	if !l.localDetached.Load() {
		l.Session.keepOrder()
		l.sendFrame(&OutDelivery{}, false, true, true, nil, nil, nil)
	}
}

// sendFrame encodes one frame of the delivery in progress and returns the payload octets that
// did not fit.
func (l *Link) sendFrame(d *OutDelivery, first, last, aborted bool, p1, p2, p3 []byte) (rest int) {
	s := l.Session
	c := s.Conn
	t := Transfer{Handle: l.handle, More: true, Aborted: aborted}
	var tag [8]byte
	if first {
		for i := range tag {
			tag[i] = byte(d.Tag >> (56 - 8*i))
		}
		t.DeliveryID = Some(uint32(l.outID))
		t.DeliveryTag = tag[:]
		if d.RawTag != nil {
			t.DeliveryTag = d.RawTag
		}
		t.MessageFormat = Some(d.Format)
		t.Settled = Some(d.Settled)
		t.Resume = d.Resume
		if len(d.State) < c.frameLimit()/2 {
			t.State = d.State
		} else { // the state would leave too little space for the payload
			l.sendStateSeparately(d)
		}
	}
	start := len(c.Out)
	total := len(p1) + len(p2) + len(p3)
	b := appendTransferFrameHeader(c.Out, s.channel, &t, 0)
	room := max(c.frameLimit()-(len(b)-start), 0)
	if total <= room && last {
		t.More = false
		b = appendTransferFrameHeader(b[:start], s.channel, &t, 0)
	}
	for _, p := range [...][]byte{p1, p2, p3} {
		n := min(len(p), room)
		b = append(b, p[:n]...)
		room -= n
		rest += len(p) - n
	}
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start))
	c.Out = b
	s.nextOutgoingID++
	if c.Trace != nil {
		// Decoded from the frame: a copy of t would move tag to the heap for every frame, traced or not.
		body := b[start+FrameHeaderSize:]
		traced := new(Transfer)
		if n, err := traced.Decode(body); err == nil {
			c.Trace(true, s.channel, traced, l.traceable(body[n:]))
		}
	}
	return rest
}
