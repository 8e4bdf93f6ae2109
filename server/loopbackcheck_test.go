package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"

	"qdrouter/config"
)

func TestHostNameOnLoopbackGetsAWarning(t *testing.T) {
	hosts := map[string]string{"own": "127.0.1.1", "localhost": "127.0.0.1", "near": "127.0.0.2", "mq1": "192.0.2.1", "mq2": "192.0.2.2"}
	resolve := func(ctx context.Context, host, family string) ([]bindAddr, error) {
		return bindAddrs(ctx, cmp.Or(hosts[host], host), family)
	}
	cluster := func(own, other, more string) string {
		return fmt.Sprintf("router { id: a }\nsslProfile {\nname: t\ncaCertFile: ca\ncertFile: c\nprivateKeyFile: k\n}\n"+
			"broker { dataDir: d }\nbrokerCluster {\nmembers: a=%s:5770, b=%s:5770, c=127.0.0.3:5770\nrouterPort: 5701\nsslProfile: t\n%s\n}\n", own, other, more)
	}
	for _, tt := range []struct{ file, want string }{
		{cluster("own", "mq2", ""), "own resolves to the loopback address 127.0.1.1 here, so other machines cannot connect: set listen to 0.0.0.0:5770"},
		{cluster("near", "mq2", ""), "127.0.0.2"},
		{cluster("mq1", "mq2", "listen: own:5770"), "127.0.1.1"},
		{cluster("own", "mq2", "listen: 0.0.0.0:5770"), ""},
		{cluster("mq1", "mq2", "listen: 127.0.0.1:5770"), ""}, // behind a proxy
		{cluster("mq1", "mq2", "listen: localhost:5770"), ""},
		{cluster("mq1", "mq2", ""), ""},
		{cluster("own", "near", ""), ""},
		{"listener { host: own }", "remove host"},
		{"listener { host: 127.0.1.1 }", ""},
		{"listener { host: localhost }", ""},
		{"listener { port: 0 }", ""},
	} {
		cfg, err := config.Parse("c.conf", config.FormatConf, []byte(tt.file))
		if err != nil {
			t.Fatal(err)
		}
		if got := loopbackWarnings(cfg, resolve); len(got) != min(len(tt.want), 1) || !strings.Contains(fmt.Sprint(got), tt.want) {
			t.Errorf("%s: got %q, want %q", tt.file, got, tt.want)
		}
	}
}
