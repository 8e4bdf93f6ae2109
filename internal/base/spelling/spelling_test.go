package spelling

import "testing"

func TestClosestName(t *testing.T) {
	names := []string{"host", "port", "saslMechanisms", "authenticatePeer", "maxFrameSize"}
	tests := []struct{ name, want string }{
		{"prot", "port"}, {"hots", "host"}, {"saslMechanism", "saslMechanisms"}, {"SASLmechanisms", "saslMechanisms"},
		{"authenticate-peer", "authenticatePeer"}, {"maxframesize", "maxFrameSize"}, {"xyzzy", ""}, {"", ""},
	}
	for _, tt := range tests {
		if got := Closest(tt.name, names); got != tt.want {
			t.Errorf("Closest(%q) = %q, want %q", tt.name, got, tt.want)
		}
	}
}
