package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/issuertest"
	"qdrouter/tests/internal/rig"
)

func TestConsoleWithATokenAndARateLimit(t *testing.T) {
	t.Parallel()
	key := issuertest.NewKey("k")
	r := rig.Start(t, rig.Config{Extra: key.Section(t, "corp") + strings.Replace(consoleListener, "ANONYMOUS", "OAUTHBEARER\n    tokenIssuer: corp", 1) + `
listener {
    name: apps
    host: 127.0.0.1
    port: 0
}
policy {
    enableVhostPolicy: yes
}
vhost {
    hostname: $default
    allowUnknownUser: yes
    groups: {
        "staff": {"users": "corp:ann", "remoteHosts": "*", "targets": "*", "allowDynamicSource": true, "managementScope": "network"},
        "$default": {"remoteHosts": "*", "targets": "*", "maxMessagesPerSecond": 5}
    }
}
queue {
    name: jobs
}
`})
	c := browse(t, fmt.Sprintf("http://127.0.0.1:%d", r.Port(t, "web")))
	s, ctx := rig.Dial(t, fmt.Sprintf("amqp://127.0.0.1:%d", r.Port(t, "apps")), &amqp.ConnOptions{ContainerID: "busy"})
	go func() {
		for sender, err := s.NewSender(ctx, "jobs", nil); err == nil; {
			err = sender.Send(t.Context(), &amqp.Message{Value: "x"}, nil)
		}
	}()
	logIn := func(lifetime time.Duration) {
		c.fill("token", key.Token("ann", lifetime, nil))
		c.click("Log in")
	}
	logIn(-time.Hour)
	c.waitText("The token was refused")
	logIn(time.Hour)
	c.waitText("is slowed by maxMessagesPerSecond at router R")
	c.waitFor("no stored token", `!JSON.stringify([localStorage, sessionStorage, document.cookie, location.href]).includes("eyJ")`)
	c.open("clients")
	c.waitRow("busy", "maxMessagesPerSecond 5")
	c.open("configure?type=tokenIssuer&entity=tokenIssuer/corp")
	c.waitRow("corp", issuertest.Issuer, `["k"]`)
	c.click("12 more settings")
	c.fill("groupsClaim", "roles")
	c.click("Save")
	c.waitRow("corp", "roles")
	c.click("Log out corp:ann")
	c.waitIn(".login")
	logIn(3 * time.Second)
	c.waitIn(".login", "its token has expired")
}
