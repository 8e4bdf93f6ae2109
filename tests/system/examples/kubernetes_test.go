package examples

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// With the Kubernetes manifest, other pods can exchange messages and read the probes, but cannot use management or list
// connections.
func TestKubernetesDefaults(t *testing.T) {
	t.Parallel()
	onLoopback := strings.NewReplacer("port: 5672", "host: 127.0.0.1\nport: 0", "port: 5673", "port: 0", "port: 8080", "host: 127.0.0.1\nport: 0")
	shipped := packagedConfiguration(t, "../../../packaging/kubernetes.yaml")
	if !strings.Contains(strings.Join(strings.Fields(shipped), " "), "name: management host: 127.0.0.1 ") {
		t.Error("the management listener is not on loopback")
	}
	if strings.Count(shipped, " host: ") != 1 {
		t.Error("a listener for other pods has a host, so it accepts only one of IPv4 and IPv6")
	}
	conf := onLoopback.Replace(shipped)
	file := filepath.Join(t.TempDir(), "qdrouterd.conf")
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(rig.Program("qdrouterd"), "--check", "--strict", "-c", file).CombinedOutput(); err != nil {
		t.Errorf("--check --strict: %v\n%s", err, out)
	}
	r := rig.StartText(t, conf)
	at := func(listener string) string { return fmt.Sprintf("127.0.0.1:%d", r.Port(t, listener)) }

	routers, err := rig.Query(t.Context(), "amqp://"+at("management"), "$management", "router", "id")
	if err != nil {
		t.Fatalf("management through its own listener: %v", err)
	}
	checkClientRights(t, "amqp://"+at("clients"), routers[0]["id"].(string))

	for page, want := range map[string]int{
		"healthz": http.StatusOK, "readyz": http.StatusOK, "metrics": http.StatusOK, "metrics/detailed": http.StatusUnauthorized,
	} {
		reply, err := http.Get("http://" + at("monitor") + "/" + page)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		if reply.StatusCode != want {
			t.Errorf("GET /%s: status %d, want %d", page, reply.StatusCode, want)
		}
	}
}

// checkClientRights checks that a client can exchange messages but cannot reach the agent, even if it names the vhost of
// the operators.
func checkClientRights(t *testing.T, url, routerID string) {
	session, ctx := rig.Dial(t, url, &amqp.ConnOptions{HostName: "operators"})
	replies, err := session.NewReceiver(ctx, "", &amqp.ReceiverOptions{DynamicAddress: true})
	if err != nil {
		t.Fatal(err)
	}
	anonymous, err := session.NewSender(ctx, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	send := func(to string) (amqp.SendReceipt, error) {
		return anonymous.SendWithReceipt(ctx, &amqp.Message{
			Properties:            &amqp.MessageProperties{To: &to, ReplyTo: new(replies.Address())},
			ApplicationProperties: map[string]any{"operation": "GET-MGMT-NODES", "type": "org.amqp.management", "name": "self"},
			Value:                 to,
		}, nil)
	}
	for _, agent := range []string{"$management", "$_management_internal"} {
		for _, prefix := range []string{"", "/", "amqp:/", "_local/", "_topo/0/" + routerID + "/", "_topo/0/all/"} {
			address := prefix + agent
			if _, err := session.NewSender(ctx, address, nil); err == nil {
				t.Errorf("a client has attached a sender to %s", address)
			}
			receipt, err := send(address)
			if err != nil {
				t.Fatal(err)
			}
			state, err := receipt.Wait(ctx)
			if _, accepted := state.(*amqp.StateAccepted); accepted || err != nil {
				t.Errorf("a request to %s has the outcome %T, %v", address, state, err)
			}
		}
	}
	if _, err := send(replies.Address()); err != nil {
		t.Fatal(err)
	}
	if m, err := replies.Receive(ctx, nil); err != nil || m.Value != replies.Address() {
		t.Errorf("the client received %v, %v, want its own message", m, err)
	}
}
