package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestListenerNeedsTheRevocationListOfItsCAs(t *testing.T) {
	const revokes = "sslProfile { name: r; caCertFile: ca.crt; crlFile: ca.crl }\n"
	for file, want := range map[string]string{
		"sslProfile { name: p; caCertFile: ./ca.crt }\nlistener { sslProfile: p }":                "'p' would admit the certificates that 'r' refuses",
		"sslProfile { name: p; caCertFile: ca.crt; crlFile: ca.crl }\nlistener { sslProfile: p }": "<nil>",
		"sslProfile { name: p; caCertFile: other.crt }\nlistener { sslProfile: p }":               "<nil>",
		"sslProfile { name: p; caCertFile: ca.crt }\nlistener { sslProfile: r }":                  "<nil>",
	} {
		if _, err := Parse("c.conf", FormatConf, []byte(revokes+file+"\n")); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", file, err, want)
		}
	}
}
