package cluster

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestKeptStateLastsUntilALaterEpochCommits(t *testing.T) {
	t.Parallel()
	open := newEntry(entryOpenEpoch, 0, 0, 0)
	firstOf := func(epoch uint64) entry { return newEntry(entryWhole, epoch, 1, 0) }
	for name, tt := range map[string]struct {
		between         []entry // follow the entry that has opened epoch 1
		kept, committed bool
	}{
		"nothing":              {nil, true, false},
		"its own entry":        {[]entry{firstOf(1)}, true, true},
		"unused epochs":        {[]entry{firstOf(1), open, open}, true, true},
		"its entry comes late": {[]entry{open, firstOf(1)}, true, false},
		"a used epoch":         {[]entry{open, firstOf(2), open}, false, false},
	} {
		var s fsm
		var l keptState
		s.used.Store(new(mark))
		index := uint64(0)
		apply := func(e entry) any {
			index++
			_, answer, err := s.applyEntry(nil, &raft.Log{Index: index, Data: e})
			noError(t, err)
			return answer
		}
		l.begin(new(apply(open).(mark)), 1, 1)
		l.end("messages")
		for _, e := range tt.between {
			apply(e)
		}
		next := Term{previous: apply(open).(mark)}
		kept, committed := l.begin(&next.previous, index, 2) != nil, next.WasCommitted(inDoubt{errSuperseded, 1, 1})
		if kept != tt.kept || committed != tt.committed {
			t.Errorf("%s: kept %v, committed %v", name, kept, committed)
		}
	}
}
