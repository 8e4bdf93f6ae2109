package external

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// A consumer of shards that answer in any order gets as many messages as it has credit for, and never one more.
func TestDividedCreditFetchesExactlyWhatIsWanted(t *testing.T) {
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		room, drain := 1+random.Uint32N(12), seed%2 == 0
		var shares []*Share
		var stored []uint32
		wantLeft := room
		for range 2 + random.IntN(3) {
			count := random.Uint32N(8) * random.Uint32N(2)
			shares, stored, wantLeft = append(shares, &Share{Empty: !drain && random.IntN(2) == 0}), append(stored, count), wantLeft-min(wantLeft, count)
		}
		for step := range 1000 {
			poll, given := Divide(shares, room, drain), uint32(0)
			for _, s := range shares {
				given += s.Unused
				s.Empty = s.Empty && !(poll && !drain && s.Unused == 0 && step%50 == 0)
			}
			if given > room || (drain && step == 999 && given > 0) {
				t.Fatalf("seed %d: the shards have %d of %d credit", seed, given, room)
			}
			switch i := random.IntN(len(shares)); {
			case shares[i].Unused > 0 && stored[i] > 0:
				shares[i].Unused, shares[i].Empty, stored[i], room = shares[i].Unused-1, false, stored[i]-1, room-1
			case shares[i].Draining:
				shares[i].Unused, shares[i].Empty = 0, true
			}
		}
		if room != wantLeft {
			t.Fatalf("seed %d: %d credit is left, while the shards have %v", seed, room, stored)
		}
	}
}

func TestDivision(t *testing.T) {
	for name, c := range map[string]struct {
		first, second Share
		room          uint32
		want          []uint32
		drains, poll  bool
	}{
		"evenly":                   {room: 10, want: []uint32{5, 5}},
		"one for an empty shard":   {first: Share{Empty: true}, room: 10, want: []uint32{1, 9}},
		"the last is not for that": {second: Share{Empty: true}, room: 1, want: []uint32{1, 0}, poll: true},
		"moved only by a drain":    {first: Share{Unused: 10}, room: 10, want: []uint32{10, 0}, drains: true, poll: true},
		"past a silent shard":      {first: Share{Unused: 1, Draining: true, Overdue: true}, room: 1, want: []uint32{1, 1}, drains: true},
		"revoked":                  {first: Share{Unused: 5}, second: Share{Unused: 5}, want: []uint32{0, 0}},
	} {
		poll := Divide([]*Share{&c.first, &c.second}, c.room, false)
		if !slices.Equal([]uint32{c.first.Unused, c.second.Unused}, c.want) || c.first.Draining != c.drains || poll != c.poll {
			t.Errorf("%s: %+v and %+v, poll: %v", name, c.first, c.second, poll)
		}
	}
}
