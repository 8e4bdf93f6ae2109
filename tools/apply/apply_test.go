package apply

import (
	"context"
	"errors"
	"strings"
	"testing"

	"qdrouter/management/client"
)

func TestPrivateKeyIsNotSent(t *testing.T) {
	const key = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n"
	for name, tt := range map[string]struct{ data, want string }{
		"hubs.key":     {key, ":1: this line starts a private key"},
		"value.conf":   {"site {\n key: " + key + "}\n", ":2: this line starts a private key"},
		"comment.conf": {"\n# " + strings.ReplaceAll(key, "\n", "\n# "), ":2: this line starts a private key"},
		"value.yaml":   {"- site:\n    key: |\n      " + key, ":3: this line starts a private key"},
		"utf16.conf":   {"\xff\xfe" + strings.Join(strings.Split(key, ""), "\x00") + "\x00", ":1: this line starts a private key"},
		"hubs.der":     {"\x30\x2e\x02\x01\x00c2VjcmV0", ":1: "},
	} {
		open := func(context.Context, string) (*client.Agent, error) { return nil, errors.New("the hub was contacted") }
		var out strings.Builder
		err := Run(t.Context(), open, "$management", Options{Path: name, Data: []byte(tt.data)}, &out)
		if got := out.String(); !errors.Is(err, ErrFailed) || !strings.HasPrefix(got, "error: "+name+tt.want) || strings.Contains(got, "c2VjcmV0") {
			t.Errorf("%s: error %v, output %q", name, err, got)
		}
	}
}
