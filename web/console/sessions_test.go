package console

import (
	"fmt"
	"testing"
	"time"
)

func TestRepeatedLoginsDisplaceOnlyTheirOwnSessions(t *testing.T) {
	s := sessionTable{byToken: map[string]*session{"operator": {user: "operator"}}} // idle for longest
	for i := range maxSessions - 1 {
		s.byToken[fmt.Sprint("script", i)] = &session{user: "script", lastUsed: time.Unix(int64(i+1), 0)}
	}
	for _, arriving := range []string{"script", "operator", "another"} {
		if got := s.victim(arriving); got != "script0" {
			t.Errorf("%s displaces %s, want the oldest session of the user who has the most", arriving, got)
		}
	}
}
