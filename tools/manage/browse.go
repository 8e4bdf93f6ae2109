package manage

import (
	"context"
	"fmt"
	"slices"

	"qdrouter/management/client"
)

// browse runs BROWSE. The reply does not say whether it is complete, so after a full page browse asks for the next message, and sets
// the footnote unless there is none.
func (t *Task) browse(ctx context.Context, agent *client.Agent, arguments client.Map) ([]byte, error) {
	const defaultCount, maxCount = 10, 1000 // of the agent
	reply, err := t.call(ctx, agent, slices.Clone(arguments))
	if err != nil {
		return nil, err
	}
	page, _ := reply.([]any)
	full := defaultCount
	if count, given := arguments.Get("count"); given {
		full = int(min(count.(int64), maxCount))
	}
	if _, single := arguments.Get("position"); single || len(page) < full {
		return t.formatReply(reply)
	}
	last, _ := page[len(page)-1].(client.Map)
	position, _ := last.Get("position")
	next, _ := position.(int64)
	next++
	rest, err := t.call(ctx, agent, arguments.With("from", next).With("count", int64(1)))
	more := "There are more messages"
	if list, _ := rest.([]any); err != nil {
		more = "There may be more messages"
	} else if len(list) == 0 {
		return t.formatReply(reply)
	}
	t.footnote = fmt.Sprintf("%s than the %d shown. Continue with from=%d; count=N shows up to %d at a time.\n", more, len(page), next, maxCount)
	return t.formatReply(reply)
}
