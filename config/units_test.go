package config

import "testing"

func TestParseOctets(t *testing.T) {
	tests := []struct {
		text string
		want int64
		msg  string
	}{
		{"1048576", 1 << 20, ""},
		{"512M", 512 << 20, ""},
		{"2g", 2 << 30, ""},
		{" 3 T ", 3 << 40, ""},
		{"2048K", 2 << 20, ""},
		{"1023K", 0, "1023K is below the minimum 1M"},
		{"0", 0, "0 is below the minimum 1M"},
		{"-1G", 0, "-1G is below the minimum 1M"},
		{"M", 0, "'M' is not a size such as 512M or 2G"},
		{"", 0, "'' is not a size such as 512M or 2G"},
		{"512MB", 0, "'512MB' is not a size such as 512M or 2G"},
		{"9000000T", 0, "'9000000T' is not a size such as 512M or 2G"},
	}
	for _, tt := range tests {
		if n, msg := ParseOctets(tt.text); n != tt.want || msg != tt.msg {
			t.Errorf("ParseOctets(%q) = %d, %q; want %d, %q", tt.text, n, msg, tt.want, tt.msg)
		}
	}
}
