package queue

import "testing"

// claimRig returns a queue with two consumers and the messages "aa", "ab" and "ba". If grouped, the first letter is the group.
func claimRig(t *testing.T, d Definition, grouped bool) (r *rig, claimant, other *Consumer) {
	r, claimant, other = newRig(t, d), &Consumer{}, &Consumer{}
	if grouped {
		r.s.GroupOf = func(payload []byte) uint64 { return uint64(payload[0]) }
	}
	r.q.Attach(claimant)
	r.q.Attach(other)
	r.put("aa", "ab", "ba")
	return r, claimant, other
}

func TestClaim(t *testing.T) {
	for _, tt := range []struct {
		name            string
		single, grouped bool
		taken           int // by the other consumer, before the claim
		claim           Claim
		granted         bool
		others, own     []string // what the other consumer gets afterwards, and then the claimant
	}{
		{name: "out of turn", claim: Claim{Seq: 2, Suspect: 1}, granted: true, others: []string{"aa", "ba"}},
		{name: "unknown message", claim: Claim{Seq: 4}, others: []string{"aa", "ab", "ba"}},
		{name: "reused number", claim: Claim{Seq: 2, Arrived: 1}, others: []string{"aa", "ab", "ba"}},
		{name: "acquired message", taken: 1, claim: Claim{Seq: 1, Consumed: true}, others: []string{"ab", "ba"}},
		{name: "takes the group", grouped: true, claim: Claim{Seq: 1}, granted: true, others: []string{"ba"}, own: []string{"ab"}},
		{name: "another's group", grouped: true, taken: 1, claim: Claim{Seq: 2}, others: []string{"ab", "ba"}},
		{name: "consumed in another's group", grouped: true, taken: 1, claim: Claim{Seq: 2, Consumed: true}, granted: true,
			others: []string{"ba"}},
		{name: "takes the active role", single: true, claim: Claim{Seq: 1}, granted: true, own: []string{"ab", "ba"}},
		{name: "another is active", single: true, taken: 1, claim: Claim{Seq: 2}, others: []string{"ab", "ba"}},
		{name: "consumed while another is active", single: true, taken: 1, claim: Claim{Seq: 2, Consumed: true}, granted: true,
			others: []string{"ba"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, claimant, other := claimRig(t, Definition{SingleActiveConsumer: tt.single}, tt.grouped)
			r.take(other, tt.taken)
			if tt.grouped {
				tt.claim.Group = 'a'
			}
			r.q.AddSuspect(tt.claim.Seq) // A granted claim restores the former count.
			if m, ok := claimant.Claim(tt.claim); ok != tt.granted || m.Suspect != tt.claim.Suspect {
				t.Errorf("granted %v with suspect %d, want %v with %d", ok, m.Suspect, tt.granted, tt.claim.Suspect)
			}
			got, _ := r.take(other, 9)
			r.want(got, tt.others...)
			got, _ = r.take(claimant, 9)
			r.want(got, tt.own...)
		})
	}
}

func TestClaimsWithoutAMessageTakeOnlyWhatIsFree(t *testing.T) {
	for _, tt := range []struct {
		name   string
		single bool // claims the active role instead of a group
		browse bool
		taken  int // by the other consumer, before the claim
		others []string
	}{
		{name: "free group", others: []string{"ba"}},
		{name: "another's group", taken: 1, others: []string{"ab", "ba"}},
		{name: "group for a browser", browse: true, others: []string{"aa", "ab", "ba"}},
		{name: "free role", single: true},
		{name: "another's role", single: true, taken: 1, others: []string{"ab", "ba"}},
		{name: "role for a browser", single: true, browse: true, others: []string{"aa", "ab", "ba"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, _, other := claimRig(t, Definition{SingleActiveConsumer: tt.single}, !tt.single)
			claimant := &Consumer{Browse: tt.browse}
			r.q.Attach(claimant)
			r.take(other, tt.taken)
			if tt.single {
				claimant.ClaimActiveRole()
			} else {
				claimant.ClaimGroup('a', 1)
			}
			got, _ := r.take(other, 9)
			r.want(got, tt.others...)
		})
	}
}

func TestMarksAreBoundedAndAreNoFailures(t *testing.T) {
	r, c, _ := claimRig(t, Definition{}, false)
	for range MaxSuspect + 1 {
		r.q.AddSuspect(1)
	}
	if _, m, _ := c.Next(); m.Suspect != MaxSuspect || m.DeliveryCount != 0 {
		t.Errorf("got suspect %d and %d failures, want %d and 0", m.Suspect, m.DeliveryCount, MaxSuspect)
	}
}

func TestClaimWithoutAMessageYieldsToABetterOne(t *testing.T) {
	message := func(c *Consumer) { c.Claim(Claim{Seq: 1, Group: 'a'}) }
	for _, tt := range []struct {
		name   string
		single bool
		taken  int // by the former owner, after its claim
		claim  func(*Consumer)
		former []string // what the former owner gets afterwards
	}{
		{name: "message of the group", claim: message, former: []string{"ba"}},
		{name: "later message", claim: func(c *Consumer) { c.ClaimGroup('a', 6) }, former: []string{"ba"}},
		{name: "earlier message", claim: func(c *Consumer) { c.ClaimGroup('a', 4) }, former: []string{"aa", "ab", "ba"}},
		{name: "group in use", taken: 1, claim: func(c *Consumer) { c.ClaimGroup('a', 6); c.Claim(Claim{Seq: 2, Group: 'a'}) }, former: []string{"ab", "ba"}},
		{name: "message for the role", single: true, claim: message},
		{name: "role in use", single: true, taken: 1, claim: func(c *Consumer) { c.Claim(Claim{Seq: 2, Group: 'a'}) }, former: []string{"ab", "ba"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, claimant, former := claimRig(t, Definition{SingleActiveConsumer: tt.single}, true)
			former.ClaimActiveRole()
			former.ClaimGroup('a', 5)
			r.take(former, tt.taken)
			tt.claim(claimant)
			got, _ := r.take(former, 9)
			r.want(got, tt.former...)
		})
	}
}

func TestClaimsOnStandbyBlockNoGroup(t *testing.T) {
	for name, tt := range map[string]struct {
		claim  func(*Consumer)
		active []string
	}{
		"group":    {func(c *Consumer) { c.ClaimGroup('b', 1) }, []string{"ab", "ba", "bb"}},
		"consumed": {func(c *Consumer) { c.Claim(Claim{Seq: 3, Group: 'b', Consumed: true}) }, []string{"ab", "bb"}},
	} {
		t.Run(name, func(t *testing.T) {
			r, standby, active := claimRig(t, Definition{SingleActiveConsumer: true}, true)
			r.put("bb")
			r.take(active, 1)
			tt.claim(standby)
			got, _ := r.take(active, 9)
			r.want(got, tt.active...)
		})
	}
}

func TestClaimOfTheLatestMessageWins(t *testing.T) {
	for _, single := range []bool{false, true} {
		for _, order := range [][]Seq{{1, 2}, {2, 1}} {
			r, earlier, later := claimRig(t, Definition{SingleActiveConsumer: single}, true)
			r.put("ac")
			for _, s := range order {
				if _, ok := []*Consumer{earlier, later}[s-1].Claim(Claim{Seq: s, Group: 'a'}); !ok {
					t.Fatalf("single %v, order %v: the claim of %d has failed", single, order, s)
				}
			}
			r.q.Acquire(3) // of the other group
			got, _ := r.take(earlier, 9)
			r.want(got)
			got, _ = r.take(later, 9)
			r.want(got, "ac")
		}
	}
}
