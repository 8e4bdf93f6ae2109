package clients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

func webListener(attrs string) rig.Config {
	return rig.Config{Extra: "listener {\n    name: web\n    host: 127.0.0.1\n    port: 0\n    http: yes\n    saslMechanisms: ANONYMOUS\n" + attrs + "}\n"}
}

// rhea behaves the same over WebSocket as over TCP.
func TestClientOverWebsocket(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, webListener(""))
	at := fmt.Sprintf("ws://127.0.0.1:%d/", r.Port(t, "web"))
	for _, s := range scenarios {
		if s.Name == "unsettled" || s.Name == "large" {
			testnet.CheckReport(t, rig.Node(t, "client.js", at, s.Name, "websocket/"+s.Name), s.Want)
		}
	}
}

// page is the browser's test page. It replies to each message in upper case.
const page = `<script src="rhea.js"></script><script>
const client = require("rhea").create_container();
client.on('message', ({ message }) => answers.send({ body: message.body.toUpperCase() }));
const connection = client.connect({
  connection_details: client.websocket_connect(WebSocket)('ws://' + location.host, ['binary', 'AMQPWSB10', 'amqp']),
});
const answers = connection.open_sender('from-browser');
connection.open_receiver('to-browser');
</script>`

// A page served by the router exchanges AMQP messages with it, in Debian's Chromium.
func TestBrowser(t *testing.T) {
	t.Parallel()
	library := rig.Rhea(t)
	root := t.TempDir()
	for name, text := range map[string]string{"index.html": page, "rhea.js": library} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	r := rig.Start(t, webListener("    httpRootDir: "+root+"\n"))
	ctx, cancel := context.WithTimeout(context.Background(), testnet.Patience)
	defer cancel()
	conn, err := amqp.Dial(ctx, r.URL(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	receiver, err := session.NewReceiver(ctx, "from-browser", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := session.NewSender(ctx, "to-browser", nil)
	if err != nil {
		t.Fatal(err)
	}

	rig.Browse(t, fmt.Sprintf("http://127.0.0.1:%d/", r.Port(t, "web")))
	for _, text := range []string{"hello", strings.Repeat("long ", 100_000)} {
		if err := sender.Send(ctx, &amqp.Message{Value: text}, nil); err != nil {
			t.Fatalf("%.20q: %v", text, err)
		}
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("%.20q: %v", text, err)
		}
		if got, _ := m.Value.(string); got != strings.ToUpper(text) {
			t.Errorf("%.20q is answered by %.20q", text, got)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
	}
}
