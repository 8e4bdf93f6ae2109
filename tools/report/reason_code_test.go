package report

import "testing"

// A later release's router may send a code that this tool does not know. The code must not displace
// a known cause, but says more than a reason that only points to another router, or may be over.
func TestUnknownCodeRanksAfterKnownCodes(t *testing.T) {
	checkOrder := func(first, second reason) {
		t.Helper()
		d := diagnosis{net: &snapshot{}, reasons: []reason{second, first}, addressState: &addressState{}}
		d.conclude()
		if got := d.reasons[0].code; got != first.code {
			t.Errorf("%s ranks before %s", got, first.code)
		}
	}
	unknown := reason{code: "of-a-later-release", connection: "1"}
	for _, rule := range reasonCodes {
		checkOrder(reason{code: rule.code, connection: "2"}, unknown)
	}
	checkOrder(unknown, reason{code: codeNoCredit, relay: true})
	checkOrder(unknown, reason{code: codeMessagesLost, mayBeOver: true})
}
