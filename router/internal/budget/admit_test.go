package budget

import (
	"maps"
	"testing"
	"time"
)

func budgetOf(limit int64) *Budget {
	b := &Budget{}
	b.Limit.Store(limit)
	return b
}

// RT F94a. The share is 400 bytes, and each message has 100.
func TestAdmits(t *testing.T) {
	for _, tt := range []struct {
		name            string
		all, own        int
		drains, stopped bool
	}{
		{"up to three quarters", 9500, 9500, true, true},
		{"above three quarters", 9501, 9501, true, false},
		{"up to 27/32", 10700, 10700, true, false},
		{"above 27/32", 10701, 10701, false, false},
		{"the reserve, within the share", 12000, 300, true, true},
		{"the reserve, up to twice the share", 12000, 700, true, false},
		{"the reserve, above twice the share", 12000, 701, false, false},
		{"no memory at all", 12701, 0, false, false},
	} {
		b := budgetOf(12800)
		own, others := Account{Budget: b}, Account{Budget: b}
		own.Charge(tt.own)
		others.Charge(tt.all - tt.own)
		if drains, stopped := own.Admits(100, true), own.Admits(100, false); drains != tt.drains || stopped != tt.stopped {
			t.Errorf("%s: %v for a backlog that drains and %v for another, want %v and %v", tt.name, drains, stopped, tt.drains, tt.stopped)
		}
	}
}

// RT F94a. The share is 400 bytes, and a read has 100.
func TestPauses(t *testing.T) {
	for _, tt := range []struct {
		name         string
		all, own     int
		heavy, light bool
	}{
		{"a large backlog, up to 3/4", 9500, 9500, false, false},
		{"a large backlog, above 3/4", 9501, 9501, true, false},
		{"a large backlog, up to 13/16", 10300, 301, true, false},
		{"a large backlog, above 13/16", 10301, 301, true, true},
		{"a small backlog, up to 15/16", 11900, 300, false, false},
		{"a small backlog, above 15/16", 11901, 300, true, false},
		{"a small backlog, up to 31/32", 12300, 0, true, false},
		{"a small backlog, above 31/32", 12301, 0, true, true},
	} {
		b := budgetOf(12800)
		own, others := Account{Budget: b}, Account{Budget: b}
		own.Charge(tt.own)
		others.Charge(tt.all - tt.own)
		if heavy, light := own.Pauses(true, 100), own.Pauses(false, 100); heavy != tt.heavy || light != tt.light {
			t.Errorf("%s: %v for a heavy sender and %v for a light one, want %v and %v", tt.name, heavy, light, tt.heavy, tt.light)
		}
	}
}

// RT F94a
func TestSendersArePausedBeforeTheirMessagesAreRefused(t *testing.T) {
	for all := 0; all <= 12800; all += 100 {
		for own := 0; own <= all; own += 100 {
			b := budgetOf(12800)
			backlog, others := Account{Budget: b}, Account{Budget: b}
			backlog.Join("tenant")
			backlog.Charge(own)
			others.Charge(all - own)
			if keeps := backlog.Fits(100) && backlog.MayOwnMore(); !keeps && !backlog.PausesOutbox(0, 100) {
				t.Fatalf("with %d of %d bytes, a sender continues although its outbox is full", own, all)
			}
			if !backlog.Admits(100+int(b.Share()), true) && !(backlog.Pauses(true, 100) && backlog.Pauses(false, 100)) {
				t.Fatalf("with %d of %d bytes, a sender continues within one share of a refusal", own, all)
			}
		}
	}
}

// RT F94b. The other bytes belong to one other sender.
func TestFlightPressure(t *testing.T) {
	const now = int64(time.Hour)
	type pressure struct{ withholdsCredit, pauses bool }
	none, noCredit, paused := pressure{}, pressure{true, false}, pressure{true, true}
	for _, tt := range []struct {
		name                   string
		own, others            int64
		ownIdle, addressIsIdle time.Duration
		want                   pressure
	}{
		{"a quarter", 3200, 0, 0, 0, none},
		{"above a quarter", 3201, 0, 0, 0, noCredit},
		{"11/16", 4400, 4400, 0, 0, noCredit},
		{"above 11/16", 4401, 4400, 0, 0, paused},
		{"a sixteenth of the mean", 300, 9300, 0, 0, none},
		{"above a sixteenth of the mean", 301, 9299, 0, 0, paused},
		{"1/2048 of the limit", 6, 12000, 0, 0, none},
		{"a light sender, above 3/4", 300, 9301, 0, 0, pressure{pauses: true}},
		{"only the sender moves", 10000, 0, time.Second, time.Minute, paused},
		{"only its address moves", 10000, 0, 59 * time.Second, time.Second, paused},
		{"nothing moves", 10000, 0, 4 * time.Second, 4 * time.Second, none},
		{"the sender's consumer has stopped", 10000, 0, time.Minute, 0, none},
	} {
		b := budgetOf(12800)
		var own, other Flight
		own.Update(b, FlightState{Bytes: tt.own, Now: now - int64(tt.ownIdle)})
		own.Update(b, FlightState{Bytes: tt.own, AddressMovedAt: now - int64(tt.addressIsIdle), Now: now})
		other.Update(b, FlightState{Bytes: tt.others, Now: now})
		if tt.own > 3200 && tt.want == none && b.FlightsTight() {
			t.Errorf("%s: a flight that has stopped still counts", tt.name)
		}
		if got := (pressure{own.WithholdsCredit(b), own.Pauses(b, 0, 0)}); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
		own.Update(b, FlightState{})
		other.Update(b, FlightState{})
		if b.flights.bytes.Load() != 0 || b.flights.senders.Load() != 0 {
			t.Errorf("%s: empty flights are still counted", tt.name)
		}
	}
}

// QUEUE 9.3
func TestStanding(t *testing.T) {
	for _, tt := range []struct {
		quota, left int64
		want        Standing
	}{
		{100, 100, WithinQuota},
		{100, 101, OverQuota},
		{100, 201, FarOverQuota},
		{0, 500, WithinQuota},
		{0, 501, OverQuota},
		{900, 501, OverQuota},
	} {
		b := budgetOf(1000)
		b.SetUserQuota(tt.quota)
		b.ChargeLeftover("ann", tt.left)
		b.ChargeLeftover("bob", 100)
		ann, bob := b.StandingOf(func() string { return "ann" }), b.StandingOf(func() string { return "bob" })
		if ann != tt.want || bob != WithinQuota {
			t.Errorf("%+v: the standings are %v and %v", tt, ann, bob)
		}
		if over := b.UsersOverQuota(); maps.Equal(over, map[string]int64{"ann": tt.left}) != (tt.want != WithinQuota) {
			t.Errorf("%+v: over the quota are %v", tt, over)
		}
		b.ChargeLeftover("ann", -tt.left)
		if _, known := b.leftovers.byUser["ann"]; known {
			t.Errorf("%+v: a user without messages is not forgotten", tt)
		}
	}
}

func TestSmallReadsBeginShortlyBeforeAPause(t *testing.T) {
	for _, c := range []struct {
		used, inFlight int64
		want           bool
	}{{60, 60, false}, {63, 0, true}, {0, 63, true}} {
		var b Budget
		b.Limit.Store(100 << 20)
		b.Used.Store(c.used << 20)
		new(Flight).Update(&b, FlightState{Bytes: c.inFlight << 20})
		if b.NearsPause() != c.want {
			t.Errorf("%+v: got %v", c, b.NearsPause())
		}
	}
}
