package cluster

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestABackupTrustsOnlyAConfirmedLeader(t *testing.T) {
	members := []raft.Server{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "learner", Suffrage: raft.Nonvoter}}
	voter := func(id, state string, term uint64) *Status {
		return &Status{Member: id, State: state, Term: term, Votes: true}
	}
	for _, tt := range []struct {
		name    string
		answers []*Status
		want    string
	}{
		{"a majority follows", []*Status{voter("a", Active, 3), voter("b", Ready, 3)}, "a"},
		{"a leader that is cut off", []*Status{voter("a", Active, 3)}, ""},
		{"a learner does not count towards the majority", []*Status{voter("a", Active, 3), {Member: "learner", Term: 3}}, ""},
		{"a member knows a later term", []*Status{voter("a", Active, 3), voter("b", Ready, 4)}, ""},
		{"a deposed leader and its successor", []*Status{voter("b", Active, 4), voter("a", Active, 3)}, "b"},
	} {
		got := ""
		if leader := confirmedLeader(tt.answers, members); leader != nil {
			got = leader.Member
		}
		if got != tt.want {
			t.Errorf("%s: the leader is %q, want %q", tt.name, got, tt.want)
		}
	}
}
