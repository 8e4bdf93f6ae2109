package amqp

import (
	"math"
	"strings"
	"testing"
)

// TestAttachFits: an attach above the peer's max-frame-size loses as few optional fields as possible, and never its name, addresses
// or modes (CFG R27).
func TestAttachFits(t *testing.T) {
	long := func(n int) string { return strings.Repeat("x", n) }
	whole := func() *Attach {
		return &Attach{
			Name: "l", Handle: 3, Role: RoleReceiver, SndSettleMode: Some(SndSettleModeMixed), RcvSettleMode: Some(RcvSettleModeFirst),
			Source: &Source{
				Address: Some("from"), Durable: Some[uint32](2), ExpiryPolicy: ExpiryNever,
				Filter:       AppendValue(nil, Map{{Symbol("f"), long(80)}}),
				Capabilities: AppendValue(nil, Symbol("source-"+long(80))),
			},
			Target:              &Target{Address: Some("to"), Capabilities: AppendValue(nil, Symbol("target-"+long(80)))},
			Unsettled:           AppendValue(nil, Map{{[]byte(long(80)), nil}}),
			OfferedCapabilities: AppendValue(nil, Symbol("offered-"+long(80))),
			Properties:          AppendValue(nil, Map{{Symbol("p"), long(80)}}),
		}
	}
	has := func(a *Attach) string {
		var s []string
		for _, f := range []struct {
			name string
			here bool
		}{
			{"properties", a.Properties != nil}, {"offered", a.OfferedCapabilities != nil}, {"unsettled", !a.IncompleteUnsettled},
			{"filter", a.Source.Filter != nil}, {"source", a.Source.Capabilities != nil}, {"target", a.Target.Capabilities != nil},
		} {
			if f.here {
				s = append(s, f.name)
			}
		}
		return strings.Join(s, " ")
	}
	full := len(AppendFrame(nil, 0, 0, whole()))
	for _, tt := range []struct {
		room int
		want string
	}{
		{full, "properties offered unsettled filter source target"},
		{full - 1, "offered unsettled filter source target"},
		{full - 120, "unsettled filter source target"},
		{full - 220, "filter source target"},
		{full - 300, "source target"},
		{full - 400, ""},
	} {
		v := newTalk(t, testConfig)
		v.c.remoteMaxFrameSize = uint32(tt.room)
		before := whole()
		v.c.send(0, before)
		if len(v.c.Out) > tt.room {
			t.Errorf("a limit of %d octets: a frame of %d", tt.room, len(v.c.Out))
		}
		var got Attach
		if _, err := got.Decode(v.c.Out[FrameHeaderSize:]); err != nil {
			t.Fatal(err)
		}
		if has(&got) != tt.want {
			t.Errorf("a limit of %d for %d octets: the remaining fields are %q, want %q", tt.room, full, has(&got), tt.want)
		}
		if got.Name != "l" || got.Handle != 3 || got.Source.Address.V != "from" || got.Target.Address.V != "to" || got.Source.Durable.V != 2 {
			t.Errorf("a limit of %d octets: %+v", tt.room, got)
		}
		if has(before) != "properties offered unsettled filter source target" {
			t.Error("the caller's attach was modified")
		}
	}
}

// TestBoundsHold: the constants that bound frame overhead cover the worst case.
func TestBoundsHold(t *testing.T) {
	most := Some[uint32](math.MaxUint32)
	tag := make([]byte, MaxTag)
	long := strings.Repeat("x", 300) // takes four octets of length
	state := Raw(AppendRejected(nil, &Error{Description: long}))
	transfer := Transfer{Handle: most.V, DeliveryID: most, DeliveryTag: tag, MessageFormat: most, Settled: Some(true), More: true,
		RcvSettleMode: Some[uint8](255), Resume: true, Aborted: true, Batchable: true}
	stated := transfer
	stated.State = state
	tagged := transfer
	tagged.DeliveryTag = []byte(long)
	disposition := Disposition{Role: true, First: most.V, Last: most, Settled: true, Batchable: true}
	told := disposition
	told.State = state
	failed := &Error{Condition: Symbol(long), Description: long}
	attach := &Attach{Name: long, Handle: most.V, Role: true, SndSettleMode: Some[uint8](255), RcvSettleMode: Some[uint8](255),
		Source: &Source{Address: Some(long), Durable: most, ExpiryPolicy: Symbol(long), Timeout: most, Dynamic: true, DynamicNodeProperties: emptyMap,
			DistributionMode: Symbol(long), Filter: emptyMap, DefaultOutcome: state, Outcomes: AppendValue(nil, Symbol(long)), Capabilities: AppendValue(nil, Symbol(long))},
		Target: &Target{Address: Some(long), Durable: most, ExpiryPolicy: Symbol(long), Timeout: most, Dynamic: true, DynamicNodeProperties: emptyMap,
			Capabilities: AppendValue(nil, Symbol(long))},
		Unsettled: emptyMap, IncompleteUnsettled: true, InitialDeliveryCount: most, MaxMessageSize: Some[uint64](math.MaxUint64),
		OfferedCapabilities: AppendValue(nil, Symbol(long)), DesiredCapabilities: AppendValue(nil, Symbol(long)), Properties: emptyMap}
	for _, tt := range []struct {
		name  string
		p     Performative
		apart int // octets that come on top of the bound
		bound int
	}{
		{"transfer", &transfer, 0, maxTransferHead},
		{"transfer with a state", &stated, len(state), maxTransferHead},
		{"transferFixed", &tagged, FrameHeaderSize + len(long), transferFixed},
		{"dispositionFixed", &disposition, FrameHeaderSize, dispositionFixed},
		{"flowFixed", &Flow{most, most.V, most.V, most.V, most, most, most, most, true, true, nil}, FrameHeaderSize, flowFixed},
		{"disposition with a state", &told, len(state), fitHead},
		{"detach", &Detach{Handle: most.V, Closed: true, Error: failed}, 2 * len(long), fitHead},
		{"end", &End{Error: failed}, 2 * len(long), fitHead},
		{"close", &Close{Error: failed}, 2 * len(long), fitHead},
		{"attach", attach, attach.variableSize(), attachHead},
	} {
		if got := len(AppendFrame(nil, FrameAMQP, math.MaxUint16, tt.p)) - tt.apart; got > tt.bound {
			t.Errorf("%s: %d octets, the bound is %d", tt.name, got, tt.bound)
		}
	}
	if got := len(AppendRejected(nil, failed)) - 2*len(long); got > fitHead {
		t.Errorf("rejected: %d octets, the bound is %d", got, fitHead)
	}
}

// TestSendFits: a delivery for which Fits is true takes one frame, whatever its transfer fields are.
func TestSendFits(t *testing.T) {
	v, s := inSession(t)
	for i := range uint32(300) { // the handles of which take five octets
		v.attachReceiver(string(rune('a'+i)), i)
	}
	out := v.attachReceiver("out", 300)
	v.giveCredit(out, 1000)
	s.nextDeliveryID = 1000
	v.c.remoteMaxFrameSize = MinMaxFrameSize
	for _, state := range []Raw{nil, StateAccepted, AppendRejected(nil, &Error{Description: strings.Repeat("x", 230)})} {
		for _, resume := range []bool{false, true} {
			n := 0
			for out.Fits(n + 1) {
				n++
			}
			for ; n > MinMaxFrameSize/2; n-- {
				out.Send(&OutDelivery{RawTag: make([]byte, MaxTag), Format: 0x80013700, State: state, Resume: resume}, make([]byte, n), nil, nil)
				v.c.Out = v.c.Out[:0]
				if hdr, _, err := ParseFrameHeader(v.c.Out[:FrameHeaderSize], MinMaxFrameSize); err != nil {
					t.Fatalf("state %x: %d octets of payload went in a frame of %d", state, n, hdr.Size)
				}
			}
		}
	}
}
