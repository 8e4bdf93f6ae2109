package cluster

import (
	"context"
	"errors"
	"net"
	"testing"
)

// A router that is being added learns nothing that would make it join before the invitation reaches it.
func TestInvitationAdmitsOnlyAJoin(t *testing.T) {
	invited := Peer{"B", "b:1"}
	m := &Member{opt: Options{Member: "A", Members: []Peer{{"A", "a:1"}}, Authorize: func(_ context.Context, _ net.Conn, address string) error {
		if address != invited.Address {
			return errors.New("the certificate is for another host")
		}
		return nil
	}}}
	isUnlisted := func(want string) bool {
		return errors.As(m.authorize(nil, &hello{Member: invited.ID, Want: want}), new(unlistedError))
	}
	withdraw := m.invited.add(invited)
	if err := m.authorize(nil, &hello{Member: invited.ID, Want: wantJoin}); err != nil {
		t.Errorf("the invited router cannot join: %v", err)
	}
	for _, want := range []string{wantStatus, wantRaft, wantPromote, wantRemove, wantStop} {
		if !isUnlisted(want) {
			t.Errorf("the request %q of an invited router is not refused as unlisted", want)
		}
	}
	withdraw()
	if !isUnlisted(wantJoin) {
		t.Error("a withdrawn invitation still admits the router")
	}
}
