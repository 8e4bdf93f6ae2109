package cli

import (
	"fmt"
	"os"
	"testing"
)

func TestPipeServesTwoRouters(t *testing.T) {
	for option, text := range map[string]string{"--token-file": "secret", "--sasl-password-file": "secret", "--ssl-password-file": "secret", "--profile": "sasl-username: secret"} {
		useProfile(t, "")
		in, out, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()
		out.WriteString(text)
		out.Close()
		first := connectionOf(t, fmt.Sprintf("%s=/dev/fd/%d", option, in.Fd()))
		for i, c := range []*Connection{first, first.At("b:1")} {
			resolved, _, err := c.resolve()
			if err != nil {
				t.Fatal(err)
			}
			o, err := resolved.clientOptions()
			if got := o.Token + o.Password + o.KeyPassword + o.User; err != nil || got != "secret" {
				t.Errorf("%s, router %d: got %q, %v; want the text of the pipe", option, i+1, got, err)
			}
		}
	}
}
