package management

import (
	"testing"

	"qdrouter/router"
)

// An invalid filter is refused, because ignoring it would disconnect every client.
func TestReconnect(t *testing.T) {
	b := newFixture(t, standaloneConf+"listener {\n host: here\n port: 1\n name: clients\n}\n")
	create := []string{"operation=CREATE", "type=reconnect"}
	for _, tt := range []struct {
		body any
		want string
	}{
		{attrs("usr", "alice"), "usr"},
		{attrs("goneCount", 1), "goneCount"},
		{attrs("listener", "client"), "There is no listener 'client'"},
		{attrs("perSecond", 0), "perSecond"},
		{attrs("perSecond", 1001), "perSecond must be between 1 and 1000"},
	} {
		b.want(t, 400, tt.want, tt.body, create...)
	}
	b.want(t, 201, "Created", attrs("listener", "here:1"), create...)
	made := asMap(t, b.want(t, 201, "Created", attrs("name", "r", "listener", "clients", "user", "alice", "reason", "new"), create...))
	checkSubset(t, map[string]any{"name": "r", "listener": "clients", "user": "alice", "vhost": nil, "reason": "new", "perSecond": int32(10),
		"connectionCount": uint32(0), "goneCount": uint32(0)}, made)
	checkSubset(t, made, asMap(t, b.want(t, 200, "OK", nil, "operation=READ", "type=reconnect", "name=r")))
	b.want(t, 204, "", nil, "operation=DELETE", "type=reconnect", "name=r")
	b.want(t, 404, "", nil, "operation=READ", "type=reconnect", "name=r")
	b.core.rights = map[uint64]*router.Rights{7: {}}
	b.want(t, 403, "not allowed", attrs("user", "alice"), create...)
}
