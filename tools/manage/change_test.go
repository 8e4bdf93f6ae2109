package manage

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"qdrouter/management/client"
)

// MG 12.5. In want, a letter is a request, and a dot is the wait for the oldest reply.
func TestOnlyIndependentQueuesAndTopicsArePipelined(t *testing.T) {
	for name, tt := range map[string]struct {
		elements string // each is TYPE:NAME, or TYPE:NAME:DEAD-LETTER-ADDRESS
		refused  string
		want     string
	}{
		"queues and topics":           {"queue:a queue:b topic:c queue:d", "", "a.bc.d.."},
		"other types":                 {"policy:a vhost:b sslProfile:c listener:d", "", "a.b.c.d."},
		"a listener after queues":     {"queue:a queue:b queue:c listener:d queue:e queue:f", "", "a.bc..d.ef.."},
		"a template":                  {"queue:a queue:b queueTemplate:c queue:d", "", "a.b.c.d."},
		"a subscription":              {"topic:a topic:b subscription:c", "", "a.b.c."},
		"the same name":               {"queue:a queue:b queue:c topic:c", "", "a.bc..c."},
		"a dead-letter queue":         {"queue:a queue:b queue:c:t/b queue:d:t/b", "", "a.b.c.d."},
		"a later dead-letter queue":   {"queue:a queue:b:c queue:c queue:d", "", "a.b.cd.."},
		"a refused first queue":       {"queue:a queue:b", "a", "a."},
		"a refused dead-letter queue": {"queue:a queue:b queue:c:b", "b", "a.b."},
		"a refused queue":             {"queue:a queue:b queue:c listener:d queue:e", "b", "a.bc.."},
		"a refused vhost":             {"queue:a vhost:b queue:c", "b", "a.b."},
	} {
		var list []any
		for element := range strings.FieldsSeq(tt.elements) {
			parts := append(strings.Split(element, ":"), "")
			list = append(list, entity("type", parts[0], "name", parts[1], "deadLetterAddress", parts[2]))
		}
		got := ""
		c := new(Task).creation(nil, nil)
		c.start = func(_ context.Context, attributes client.Map) (client.Pending[any], error) {
			got += attributes.Text("name")
			return func(context.Context) (any, error) {
				got += "."
				if attributes.Text("name") == tt.refused {
					return nil, &client.StatusError{Status: client.StatusBadRequest}
				}
				return nil, nil
			}, nil
		}
		if _, failure := c.applyAll(t.Context(), list); got != tt.want || (failure == nil) != (tt.refused == "") {
			t.Errorf("%s: got %s with the failure %v, want %s", name, got, failure, tt.want)
		}
	}
}

// MG 12.5.
func TestFailureAccountsForEveryElement(t *testing.T) {
	for _, tt := range []struct {
		elements int
		statuses map[int]int // by element; the others are created
		want     string
	}{
		{3, map[int]int{1: 403}, "element 1 of 3 (q1) in line 2 failed; 0 before it created, 2 after it not tried\n"},
		{3, map[int]int{3: 400}, "element 3 of 3 (q3) in line 4 failed; 2 before it created, 0 after it not tried\n"},
		{7, map[int]int{4: 400, 6: 503}, "element 4 of 7 (q4) in line 5 failed; 3 before it created\n" +
			"Created: elements 1-3, 5, 7\nRefused: element 4\nMay have been created: element 6\n"},
		{500, map[int]int{200: 400}, "element 200 of 500 (q200) in line 201 failed; 199 before it created\n" +
			"Created: elements 1-199, 201-299\nRefused: element 200\nNot tried: elements 300-500\n"},
	} {
		var lines []string
		r := new(router)
		for i := 1; i <= tt.elements; i++ {
			lines = append(lines, fmt.Sprintf(`  {"name": "q%d"}`, i))
			r.replies = append(r.replies, created(client.Map{})...)
			if status, fails := tt.statuses[i]; fails {
				r.replies[i-1].Status = status
			}
		}
		out, notes, err := r.run(t, Options{Type: "queue", Stdin: true}, "[\n"+strings.Join(lines, ",\n")+"\n]", "create")
		if err == nil || out != "" || notes != tt.want {
			t.Errorf("%v: output %q, notes %q, %v; want the notes %q", tt.statuses, out, notes, err, tt.want)
		}
	}
}
