package shardturn

import "testing"

func TestAllowance(t *testing.T) {
	awaited := []string{"b"}
	for name, c := range map[string]struct {
		turn    Turn
		shard   string
		pending int
		want    uint32
	}{
		"no other has messages": {Turn{run: minRun, batch: 10}, "a", 10, unlimited},
		"another shard":         {Turn{waiting: awaited}, "c", 0, 1},
		"a waiting shard":       {Turn{waiting: awaited}, "b", 0, 0},
		"an idle consumer":      {Turn{waiting: awaited}, "a", 0, 0},
		"a short run":           {Turn{waiting: awaited, run: minRun - 1, batch: 10}, "a", 10, unlimited},
		"no commit yet":         {Turn{waiting: awaited, run: minRun}, "a", 10, unlimited},
		"a part of a batch":     {Turn{waiting: awaited, run: minRun, batch: 10}, "a", 23, 7},
		"whole batches":         {Turn{waiting: awaited, run: minRun, batch: 10}, "a", 20, 0},
	} {
		c.turn.current = "a"
		if got := c.turn.Allowance(c.shard, c.pending); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
