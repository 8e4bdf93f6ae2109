package cluster

import (
	"context"
	"errors"
	"net"
	"testing"
)

// A router that is being added cannot join before the invitation has brought it the cluster id.
func TestInvitationAdmitsOnlyItsAnswer(t *testing.T) {
	invited := Peer{"B", "b:1"}
	m := &Member{opt: Options{Member: "A", Authorize: func(_ context.Context, _ net.Conn, address string) error {
		if address != invited.Address {
			return errors.New("the certificate is for another host")
		}
		return nil
	}}}
	m.listed.Store(newMemberList([]Peer{{"A", "a:1"}}, 0))
	isUnlisted := func(want, cluster string) bool {
		return errors.As(m.authorize(nil, &hello{Member: invited.ID, Cluster: cluster, Want: want}), new(unlistedError))
	}
	withdraw := m.invited.add(invited)
	if err := m.authorize(nil, &hello{Member: invited.ID, Cluster: "id", Want: wantJoin}); err != nil {
		t.Errorf("the invited router cannot join: %v", err)
	}
	if !isUnlisted(wantJoin, "") {
		t.Error("the router can join before it has the invitation")
	}
	for _, want := range []string{wantStatus, wantRaft, wantPromote, wantRemove, wantStop} {
		if !isUnlisted(want, "id") {
			t.Errorf("the request %q of an invited router is not refused as unlisted", want)
		}
	}
	withdraw()
	if !isUnlisted(wantJoin, "id") {
		t.Error("a withdrawn invitation still admits the router")
	}
}
