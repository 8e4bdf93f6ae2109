package budget

import "testing"

// TestBudget: any account may allocate until three quarters of the budget are used. Beyond that, only accounts with little memory
// may.
func TestBudget(t *testing.T) {
	tests := []struct {
		name        string
		all, own, n int
		takes       bool
		tight, much bool
	}{
		{name: "empty", n: 1, takes: true},
		{name: "a quarter", all: 3200, own: 3200, n: 1, takes: true},
		{name: "above a quarter", all: 3201, own: 3201, n: 1, takes: true, tight: true, much: true},
		{name: "above a quarter, a fair share", all: 3201, own: 400, n: 1, takes: true, tight: true},
		{name: "up to three quarters", all: 9000, own: 9000, n: 600, takes: true, tight: true, much: true},
		{name: "above three quarters", all: 9000, own: 9000, n: 601, tight: true, much: true},
		{name: "above three quarters, a fair share", all: 9600, own: 300, n: 100, takes: true, tight: true},
		{name: "above three quarters, more than a fair share", all: 9600, own: 300, n: 101, tight: true},
		{name: "full", all: 12800, own: 0, n: 1, tight: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var b Budget
			b.Limit.Store(12800)
			own, others := Account{Budget: &b}, Account{Budget: &b}
			own.Charge(tt.own)
			others.Charge(tt.all - tt.own)
			if got := own.Fits(tt.n); got != tt.takes {
				t.Errorf("with %d of %d bytes used, %d of them by this account, Fits(%d) = %v", tt.all, b.Limit.Load(), tt.own, tt.n, got)
			}
			if b.Tight() != tt.tight || own.OverShare() != tt.much {
				t.Errorf("Tight() = %v, OverShare() = %v", b.Tight(), own.OverShare())
			}
		})
	}
}
