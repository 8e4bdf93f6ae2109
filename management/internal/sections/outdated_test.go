package sections

import (
	"testing"

	"qdrouter/broker/queue"
)

func TestWhichDefinitionDropsMore(t *testing.T) {
	type d = queue.Definition
	for _, tt := range []struct{ keeps, drops d }{
		{d{MaxCount: 2}, d{MaxCount: 2, Ring: true}},
		{d{MaxCount: 9, Ring: true}, d{MaxCount: 2, Ring: true}},
		{d{Ring: true}, d{MaxSize: 2, Ring: true}},
		{d{}, d{Topic: queue.Topic{Drop: true}}},
		{d{}, d{LastValueKey: "k"}},
		{d{}, d{Topic: queue.Topic{ExpirySeconds: 60}}},
		{d{MaxTTL: 9}, d{MaxTTL: 2}},
		{d{}, d{DefaultTTL: 2}},
		{d{}, d{DeadLetterAddress: queue.NoDeadLetters}},
		{d{ExpiryAddress: "expired"}, d{}},
		{d{}, d{Lifetime: queue.WithoutLinksOrMessages}},
	} {
		if !dropsMore(&tt.keeps, &tt.drops) || dropsMore(&tt.drops, &tt.keeps) || dropsMore(&tt.drops, &tt.drops) {
			t.Errorf("want only the change from %+v to %+v to drop more", tt.keeps, tt.drops)
		}
	}
	if dropsMore(&d{MaxCount: 9}, &d{MaxCount: 2}) {
		t.Error("a limit that refuses messages counts as dropping them")
	}
}
