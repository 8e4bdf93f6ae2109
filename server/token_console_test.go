package server

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/issuertest"
)

// answer returns the status and body of a response as one text.
func (v *consoleUser) answer(path, body string, header ...string) string {
	status, text := v.request(path, body, header...)
	return fmt.Sprintf("status %d: %s", status, text)
}

func TestConsoleLoginWithAToken(t *testing.T) {
	t.Parallel()
	key := issuertest.NewKey("k")
	r := start(t, key.Section(t, "corp")+httpListener("web", "console: yes", "tokenIssuer: corp")+httpListener("none", "console: yes")+
		httpListener("metrics", "tokenIssuer: corp", "authenticatePeer: yes")+listenerForTokens)
	good, forged := key.Token("ann", time.Hour, nil), issuertest.NewKey("k").Token("ann", time.Hour, nil)
	v, none := r.visit("web"), r.visit("none")
	wantTexts(t, v.answer("session", ""), `"passwords":false`, `"tokens":true`)
	wantTexts(t, none.answer("session", ""), `"tokens":false`)

	// Both listeners offer ANONYMOUS, which a foreign host name must not reach.
	for _, tt := range []struct {
		who                *consoleUser
		field, value, want string
	}{
		{v, "token", forged, "status 401"},
		{v, "password", forged, "The token was refused"},
		{v, "token", " ", "the token is empty"},
		{v, "token", "", "status 403"},
		{v, "token", strings.Repeat(good, 1000), "too large"},
		{none, "token", good, "does not accept tokens"},
		{none, "password", good, "status 403"},
		{v, "token", good, "status 200"},
	} {
		wantTexts(t, tt.who.answer("login", fmt.Sprintf("{%q: %q}", tt.field, tt.value), "Host", "other.example"), tt.want)
	}
	wantTexts(t, v.answer("login", `{"user": "admin", "password": "Bearer `+good+`"}`), "status 200")
	wantTexts(t, v.answer("session", ""), `"user":"corp:ann"`)

	scraper := &consoleUser{t, browser(t, nil), "http://" + r.Addr("metrics").String()}
	for header, want := range map[string]string{
		"bearer " + good: "status 200", "Bearer " + forged: "status 401", "Bearer": "status 401",
		"Bearer " + key.Token("ann", time.Hour, issuertest.Claims{"padding": strings.Repeat("x", 11000)}): "status 200",
		"Basic " + base64.StdEncoding.EncodeToString([]byte(":"+good)):                                    "status 200",
	} {
		wantTexts(t, scraper.answer("/metrics/detailed?family=connection", "", "Authorization", header), want)
	}

	// The router records the expiry of this client. The console may close its own connections first.
	eventually(t, "a client's login", func() bool {
		_, err := r.client("tokens", &amqp.ConnOptions{SASLType: amqp.SASLTypePlain("token", key.Token("app", time.Second, nil))})
		return err == nil
	})

	// The session of v keeps the shared observer and its snapshot alive.
	brief := r.visit("web")
	var expires time.Time
	awaitTexts(t, func() string {
		expires = time.Now().Add(2 * time.Second).Truncate(time.Second)
		brief.answer("login", `{"token": "`+key.Token("bob", 0, issuertest.Claims{"exp": expires.Unix()})+`"}`)
		return brief.answer("network", "")
	}, "status 200")
	eventually(t, "the expiry", func() bool { return time.Now().After(expires) })
	for _, path := range []string{"network", "links", "schema"} {
		wantTexts(t, brief.answer(path, ""), "status 401", "its token has expired")
	}
	wantTexts(t, brief.answer("session", ""), `"open":false`, "its token has expired")
	awaitTexts(t, func() string { return v.answer("network", "") }, `"what":"token expired"`)
}
