package config

import (
	"fmt"
	"strings"
	"testing"
)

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
		{"512MB", 512 << 20, ""},
		{"9000000T", 0, "'9000000T' is not a size such as 512M or 2G"},
	}
	for _, tt := range tests {
		if n, msg := ParseOctets(tt.text); n != tt.want || msg != tt.msg {
			t.Errorf("ParseOctets(%q) = %d, %q; want %d, %q", tt.text, n, msg, tt.want, tt.msg)
		}
	}
}

func TestSizesAndDurations(t *testing.T) {
	const notSize, notDuration = "is not a size", "is not a duration"
	for _, tt := range []struct {
		attribute string
		value     any
		want      string // the number, or a part of the error
	}{
		{"queue.maxSize", "512MB", "536870912"},
		{"queue.maxSize", "1GiB", "1073741824"},
		{"queue.maxSize", "1Gi", "1073741824"},
		{"queue.maxSize", "1.5G", "1610612736"},
		{"queue.maxSize", "64 kb", "65536"},
		{"queue.maxSize", "100B", "100"},
		{"queue.maxSize", "0.1K", "102"},
		{"queue.maxSize", "0.0001K", notSize},
		{"queue.maxSize", "1,5G", notSize},
		{"queue.maxSize", "1.5", notSize},
		{"queue.maxSize", "1iB", notSize},
		{"queue.maxSize", "30s", notSize},
		{"queue.maxSize", "8388608T", notSize},
		{"queue.maxCount", "1K", "invalid literal"},
		{"queue.maxCount", 0.5, "not a whole number"},
		{"listener.maxFrameSize", "64K", "65536"},
		{"listener.maxFrameSize", "64X", notSize},
		{"policy.maxMessageSize", "1M", "1048576"},
		{"listener.idleTimeoutSeconds", "30s", "30"},
		{"listener.idleTimeoutSeconds", "1h 30m", "5400"},
		{"listener.idleTimeoutSeconds", "7 days", "604800"},
		{"listener.idleTimeoutSeconds", "2000ms", "2"},
		{"listener.idleTimeoutSeconds", "1500ms", "not a whole number of seconds"},
		{"listener.idleTimeoutSeconds", "5M", notDuration},
		{"listener.idleTimeoutSeconds", "30s5m", notDuration},
		{"listener.idleTimeoutSeconds", "-5s", notDuration},
		{"listener.idleTimeoutSeconds", "999999d", "too long"},
		{"brokerCluster.electionTimeout", "1.5s", "1500"},
		{"brokerCluster.electionTimeout", "700", "700"},
		{"brokerCluster.electionTimeout", "1m30", notDuration},
		{"brokerCluster.electionTimeout", "", notDuration},
		{"brokerCluster.watchdogInterval", "1m", "60"},
	} {
		typeName, name, _ := strings.Cut(tt.attribute, ".")
		n, msg := coerce(TypeByName(typeName).Attribute(name), tt.value)
		if (msg == "" && fmt.Sprint(n) != tt.want) || (msg != "" && (tt.want[0] <= '9' || !strings.Contains(msg, tt.want))) {
			t.Errorf("%s of %#v = %v, %q; want %s", tt.attribute, tt.value, n, msg, tt.want)
		}
	}
}

// A setting whose description names a unit must accept that kind of quantity.
func TestEverySizeAndDurationIsDeclared(t *testing.T) {
	for _, entityType := range Types() {
		for _, a := range entityType.Attributes {
			if a.Type != Integer || !(a.Create || a.Update || a.Default != nil) {
				continue
			}
			says := func(unit string) bool { return strings.Contains(a.Description, "in "+unit) }
			if (says("bytes") && !a.Amount) || (says("seconds") && a.Unit != seconds) || (says("milliseconds") && a.Unit != milliseconds) {
				t.Errorf("%s.%s has Amount %v and Unit %d, but is described as: %s", entityType.Name, a.Name, a.Amount, a.Unit, a.Description)
			}
		}
	}
}

func TestSizesInVhostGroups(t *testing.T) {
	c, err := Parse("c.conf", FormatConf, []byte(`vhost { hostname: h; maxMessageSize: 2M; groups: {"g": {"maxMessageSize": "1MiB"}} }`))
	if err != nil {
		t.Fatal(err)
	}
	v := c.Of("vhost")[0]
	if own, group := v.Int("maxMessageSize"), v.VhostGroups()[0].Int("maxMessageSize"); own != 2<<20 || group != 1<<20 {
		t.Errorf("maxMessageSize is %d for the vhost and %d for the group, want 2M and 1M", own, group)
	}
}
