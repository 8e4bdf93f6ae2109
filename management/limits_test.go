package management

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/access"
)

func TestQueryLimitsItsAttributeNames(t *testing.T) {
	b := queryFixture(t, 3)
	var many []any
	for i := range maxNames + 1 {
		many = append(many, fmt.Sprint("a", i))
	}
	for _, entityType := range []string{"entityType=router.link", "entityType=listener", "entityType="} {
		b.want(t, 200, "OK", names(slices.Repeat([]any{"type"}, maxRepeats+1)...), "operation=QUERY", entityType)
		b.want(t, 400, "attributeNames repeats names more than 100 times", names(slices.Repeat([]any{"type"}, maxRepeats+2)...), "operation=QUERY", entityType)
		b.want(t, 400, "attributeNames has more than 1000 names", names(many...), "operation=QUERY", entityType)
	}
	b.want(t, 400, "withAny has more than 1000 names", nil, "operation=QUERY", "entityType=router.link", "withAny="+strings.Repeat("a,", 1<<20))
}

// account stands for the requester's share of messageMemory.
type account struct{ limit, charged int64 }

func (a *account) charge(n int64) bool {
	if a.charged+n > a.limit {
		return false
	}
	a.charged += n
	return true
}

func statusOf(t testing.TB, reply []byte) (status int32, description string) {
	t.Helper()
	m, err := amqp.DecodeMessage(reply)
	if err != nil {
		t.Fatal(err)
	}
	code, _ := m.ApplicationProperties.Get("statusCode")
	text, _ := m.ApplicationProperties.Get("statusDescription")
	return code.(int32), text.(string)
}

func TestReplyIsChargedAndLimited(t *testing.T) {
	b := queryFixture(t, 500)
	for i := range b.core.links {
		b.core.links[i].Name = strings.Repeat("n", 10_000)
	}
	for _, tt := range []struct {
		name, count string
		free        int64
		status      int32
		text        string
	}{
		{"it fits", "0", 8 << 20, 200, "OK"},
		{"it does not fit", "0", 2 << 20, 400, "messageMemory has free; ask for fewer rows"},
		{"a small one needs no free memory", "50", 0, 200, "OK"},
	} {
		requester := account{limit: tt.free}
		memory := requestMemory{charge: requester.charge}
		req := Request{ReplyTo: "r", Properties: props("operation=QUERY", "entityType=router.link", "count="+tt.count), Body: names("linkName")}
		resp := b.Handle(req)
		reply := resp.append(nil, &req, &memory)
		if status, text := statusOf(t, reply); status != tt.status || !strings.Contains(text, tt.text) {
			t.Errorf("%s: %d %s, want %d %s", tt.name, status, text, tt.status, tt.text)
		}
		if requester.charged < int64(len(reply))-unchargedBytes {
			t.Errorf("%s: %d bytes are charged for a reply of %d", tt.name, requester.charged, len(reply))
		}
		if memory.release(); requester.charged != 0 {
			t.Errorf("%s: %d bytes stay charged", tt.name, requester.charged)
		}
	}
	budget := replyBudget{memory: &requestMemory{}}
	if at, past := budget.growTo(maxReply), budget.growTo(maxReply+1); at != nil || past == nil || !strings.Contains(past.Description, "limit of 268435456 bytes") {
		t.Errorf("at the limit: %v; past it: %v", at, past)
	}
}

// BenchmarkLinearReply answers a query of all links.
func BenchmarkLinearReply(b *testing.B) {
	for _, rows := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("rows=", rows), func(b *testing.B) {
			bench := newFixture(b, standaloneConf)
			for i := range rows {
				bench.core.links = append(bench.core.links, newLink(i))
			}
			req := Request{ReplyTo: "r", Properties: props("operation=QUERY", "entityType=router.link")}
			b.ReportAllocs()
			for b.Loop() {
				resp := bench.Handle(req)
				if reply := resp.Append(nil, &req); len(reply) < rows {
					b.Fatal(statusOf(b, reply))
				}
			}
		})
	}
}

// BenchmarkLinearRequest measures, decodes and converts a request whose body has many values.
func BenchmarkLinearRequest(b *testing.B) {
	for _, entries := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("entries=", entries), func(b *testing.B) {
			var body amqp.Map
			for i := range entries {
				body = append(body, amqp.MapEntry{Key: fmt.Sprint("key", i), Value: "value"})
			}
			message := encodeRequest("r", nil, props("operation=CREATE"), attrs("groups", body))
			b.ReportAllocs()
			for b.Loop() {
				if err := new(requestMemory).reserveDecoded(message); err != nil {
					b.Fatal(err)
				}
				req, err := decodeRequest(message)
				if err != nil {
					b.Fatal(err)
				}
				if _, err := req.bodyMap(true); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestSchemaIndentIsLimited(t *testing.T) {
	b := newFixture(t, standaloneConf)
	b.want(t, 400, "the limit is 32", nil, "operation=GET-JSON-SCHEMA", fmt.Sprint("indent=", maxIndent+1))
}

func TestRequestWithTooManyValuesIsRejected(t *testing.T) {
	b := newFixture(t, standaloneConf)
	outcome := b.deliver(t, encodeRequest("r", nil, props("operation=READ"), make(amqp.List, maxDecoded/16)))
	if want := "the request has too many values"; !strings.Contains(string(outcome), want) {
		t.Errorf("outcome %q, want %q", outcome, want)
	}
	outcome = b.deliver(t, encodeRequest("r", nil, props("operation=READ"), make(amqp.Map, maxEntries+1)))
	if want := "257 attributes; the limit is 256"; !strings.Contains(string(outcome), want) {
		t.Errorf("outcome %q, want %q", outcome, want)
	}
	requester := account{limit: 1 << 20}
	err := (&requestMemory{charge: requester.charge}).reserveDecoded(encodeRequest("r", nil, nil, make(amqp.List, 200_000)))
	if err == nil || !strings.Contains(err.Error(), "messageMemory") || requester.charged != 0 {
		t.Errorf("a request that the requester cannot pay for: %v, %d bytes charged", err, requester.charged)
	}
}

func TestTenantEntitiesAreLimited(t *testing.T) {
	b := newFixture(t, standaloneConf)
	tenant := &access.Requester{Permissions: access.Permissions{Scope: access.Tenant, Space: "acme/", Change: true}}
	for i := range maxTenantEntities + 1 {
		resp := b.Handle(Request{Properties: props("operation=CREATE", "type=router.config.address"),
			Body: attrs("prefix", fmt.Sprint("acme/a", i)), requester: tenant})
		if refused := strings.Contains(resp.Description, "at most 1000"); refused != (i == maxTenantEntities) || refused != (resp.Status >= 400) {
			t.Fatalf("entity %d: %d %s", i, resp.Status, resp.Description)
		}
	}
}
