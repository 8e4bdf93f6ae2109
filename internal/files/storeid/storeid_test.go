package storeid

import "testing"

func TestRebuiltStoresAreRelated(t *testing.T) {
	id := New()
	for _, tt := range []struct {
		a, b string
		want bool
	}{
		{id, id, true},
		{id, Derive(id), true},
		{Derive(Derive(id)), Derive(id), true},
		{id, Derive(New()), false},
		{"", "", false},
	} {
		if got := Related(tt.a, tt.b); got != tt.want {
			t.Errorf("Related(%q, %q) = %v, want %v", tt.a, tt.b, got, tt.want)
		}
	}
}
