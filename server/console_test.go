package server

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"qdrouter/security"
)

// A consoleUser is a user of the web console, with the browser's cookies.
type consoleUser struct {
	t    *testing.T
	http *http.Client
	base string
}

func (r *testServer) visit(listener string) *consoleUser {
	jar, err := cookiejar.New(nil)
	if err != nil {
		r.t.Fatal(err)
	}
	c := browser(r.t, nil)
	c.Jar = jar
	return &consoleUser{r.t, c, "http://" + r.Addr(listener).String() + "/console/api/"}
}

// request sends a request with a JSON body and returns the status and body of the response.
func (v *consoleUser) request(path, body string, header ...string) (status int, answer string) {
	v.t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequest(method, v.base+path, strings.NewReader(body))
	if err != nil {
		v.t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		if req.Header.Set(header[i], header[i+1]); header[i] == "Host" {
			req.Host = header[i+1]
		}
	}
	resp, err := v.http.Do(req)
	if err != nil {
		v.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		v.t.Fatal(err)
	}
	return resp.StatusCode, strings.TrimSpace(string(text))
}

// A console user has the same identity and rights as with an AMQP client.
func TestConsoleUsers(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	for _, name := range []string{"boss", "viewer", "stranger"} {
		if err := security.AddUser(users, name, "secret"); err != nil {
			t.Fatal(err)
		}
	}
	group := func(name, more string) string {
		return `"` + name + `": {"users": "` + name + `", "remoteHosts": "*", "allowDynamicSource": true, ` + more + `}`
	}
	r := start(t, section("router", "mode: standalone", "id: R", "usersFile: "+users)+section("policy", "enableVhostPolicy: yes")+
		section("vhost", "hostname: $default", "groups: {\n"+group("boss", `"sources": "*", "targets": "*", "managementScope": "network"`)+",\n"+
			group("viewer", `"sources": "news", "targets": "news, $management", "allowManagementChanges": false`)+",\n"+group("stranger", `"targets": "orders"`)+"\n}")+
		section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes", "authenticatePeer: yes", "saslMechanisms: PLAIN"))
	create := `{"operation": "CREATE", "type": "org.apache.qpid.dispatch.router.config.address", "name": "n", "attributes": {"prefix": "news"}}`

	boss, viewer := r.visit("web"), r.visit("web")
	for _, step := range []struct {
		who    *consoleUser
		path   string
		body   string
		header []string
		status int
		answer string // a substring of the response
	}{
		{who: boss, path: "session", status: 200, answer: `"anonymous":false,"open":false,"passwords":true,"router":"R"`},
		{who: boss, path: "network", status: 401, answer: "log in first"},
		{who: boss, path: "manage", body: create, status: 401, answer: "log in first"},
		{who: boss, path: "login", body: `{"user": "boss", "password": "wrong"}`, status: 401, answer: "Incorrect user name or password"},
		{who: boss, path: "login", body: `{"user": "stranger", "password": "secret"}`, status: 403, answer: "cannot access the router's management agent"},
		{who: boss, path: "login", body: `{"user": ""}`, status: 401},
		{who: boss, path: "login", body: `{"user": "boss", "password": "secret"}`, status: 200},
		{who: boss, path: "session", status: 200, answer: `"mayChange":true`},
		{who: boss, path: "network", status: 200, answer: `"self":"R"`},
		{who: boss, path: "manage", body: create, header: []string{"Origin", "http://elsewhere.example"}, status: 403, answer: "cross-origin"},
		{who: boss, path: "manage", body: create, status: 200, answer: `"prefix": "news"`},
		{who: boss, path: "manage", body: create, status: 400, answer: "error"},
		{who: boss, path: "manage", body: `{`, status: 400, answer: "invalid JSON"},
		{who: boss, path: "manage", body: `{"operation": "CREATE", "attributes": [1]}`, status: 400, answer: "must be a JSON object"},
		{who: boss, path: "manage", body: `{"operation": "CREATE", "type": "vhost", "attributes": {"hostname": "h", "groups": {"g": {"maxSessions": 3}}}}`, status: 200, answer: `"maxSessions": 3`},
		{who: boss, path: "nothing", status: 404, answer: "unknown API endpoint: GET"},

		{who: viewer, path: "login", body: `{"user": "viewer", "password": "secret"}`, status: 200},
		{who: viewer, path: "session", status: 200, answer: `"mayChange":false`},
		{who: viewer, path: "manage", body: `{"operation": "QUERY", "type": "org.apache.qpid.dispatch.router.config.address"}`, status: 200, answer: `"prefix": "news"`},
		{who: viewer, path: "manage", body: strings.Replace(create, "CREATE", "create", 1), status: 403, answer: "read-only management access"},
		{who: viewer, path: "send", body: `{"address": "payroll"}`, status: 403, answer: "You may not publish to payroll. The address must be among the targets"},
		{who: viewer, path: "receive", body: `{"address": "payroll"}`, status: 403, answer: "You may not consume from payroll. The address must be among the sources"},
		{who: viewer, path: "logout", body: `{}`, status: 200},
		{who: viewer, path: "network", status: 401},
	} {
		if status, answer := step.who.request(step.path, step.body, step.header...); status != step.status || !strings.Contains(answer, step.answer) {
			t.Errorf("%s %s: %d %.200s, want %d %s", step.path, step.body, status, answer, step.status, step.answer)
		}
	}
}

// Without a login, a request for a foreign host name that resolves to the router is refused (DNS rebinding).
func TestConsoleRefusesDNSRebinding(t *testing.T) {
	r := start(t, section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes"))
	v := r.visit("web")
	if status, answer := v.request("login", `{"user": ""}`, "Host", "evil.example"); status != 403 {
		t.Errorf("by a foreign name: %d %s", status, answer)
	}
	if status, answer := v.request("login", `{"user": "any", "password": "thing"}`, "Host", "evil.example"); status != 401 {
		t.Errorf("by a foreign name, with a password that nobody checks: %d %s", status, answer)
	}
	if status, answer := v.request("login", `{"user": ""}`); status != 200 {
		t.Errorf("by address: %d %s", status, answer)
	}
}

// WEB 3.2: a cross-origin page cannot use a WebSocket to get what the API denies it.
func TestConsoleHasNoWebsocketsForForeignPages(t *testing.T) {
	v := start(t, section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes")).visit("web")
	for _, tt := range []struct {
		host, origin string
		refused      bool
	}{
		{"localhost:1", "http://evil.example", true},
		{"localhost:1", "null", true},
		{"evil.example:1", "http://evil.example:1", true},
		{"localhost:1", "http://localhost:1", false},
		{"router.example:1", "", false},
	} {
		status, answer := v.request("", "", "Upgrade", "websocket", "Host", tt.host, "Origin", tt.origin)
		if (status == 403) != tt.refused {
			t.Errorf("%+v: %d %s", tt, status, answer)
		}
	}
}

// A test message is routed like any other, and its outcome is reported.
func TestConsoleMessages(t *testing.T) {
	r := start(t, listenerL+section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes"))
	v := r.visit("web")
	v.request("login", `{"user": ""}`)
	got := make(chan string)
	go func() {
		_, answer := v.request("receive", `{"address": "q"}`)
		got <- answer
	}()
	other := r.visit("web") // a session that is waiting for a message cannot send one
	other.request("login", `{"user": ""}`)
	var outcome struct{ Outcome, Reason string }
	status, answer := other.request("send", `{"address": "q", "body": "hello", "subject": "s"}`)
	if json.Unmarshal([]byte(answer), &outcome); status != 200 || outcome.Outcome != "accepted" {
		t.Errorf("sent: %d %s", status, answer)
	}
	if text := <-got; text != `{"body":"hello","subject":"s"}` {
		t.Errorf("received %s", text)
	}
}

// One browser has the consoles of two routers on one host open. Closing a user's connection logs the user out of that router only.
func TestConsoleSessions(t *testing.T) {
	conf := section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes")
	a, b := start(t, conf).visit("web"), start(t, conf).visit("web")
	b.http = a.http
	a.request("login", `{}`)
	b.request("login", `{}`)
	b.request("manage", `{"operation": "UPDATE", "type": "connection", "identity": "1", "attributes": {"adminStatus": "deleted"}}`)
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if status, _ := b.request("links", ""); status == 401 {
			break
		} else if time.Now().After(end) {
			t.Fatal("the session outlives its connection")
		}
	}
	if status, answer := a.request("links", ""); status != 200 {
		t.Errorf("the other console: %d %s", status, answer)
	}
}
