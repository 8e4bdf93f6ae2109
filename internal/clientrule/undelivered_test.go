package clientrule

import "testing"

// RT F54a.
func TestWhichSendersGetARejectionForAnUndeliveredMessage(t *testing.T) {
	for _, c := range []struct {
		name               string
		client             Traits
		isRouted           bool
		byDefault, withYes bool
	}{
		{"unknown library", Traits{}, false, true, true},
		{"unknown library on a link route", Traits{}, true, false, true},
		{"Qpid JMS", qpidJMS, false, false, true},
		{"Proton", protonC, false, false, true},
		{"rhea", rhea, false, false, true},
		{"qdmanage", ownProgram, false, false, true},
		{"router", router, false, false, false},
		{"router on a link route", router, true, false, false},
	} {
		for setting, want := range map[Undelivered]bool{RejectForNone: false, RejectUnlessReported: c.byDefault, RejectForAll: c.withYes} {
			if got := setting.Rejects(c.client, c.isRouted); got != want {
				t.Errorf("%s with setting %d: got %t, want %t", c.name, setting, got, want)
			}
		}
	}
}
