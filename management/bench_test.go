package management

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
)

// BenchmarkLinkPages simulates qdstat -l on a router with 10,000 links. One operation fetches 20 pages and the final empty one.
func BenchmarkLinkPages(b *testing.B) {
	bench := newFixture(b, standaloneConf)
	for i := range 10_000 {
		l := newLink(i)
		if i%2 == 1 {
			l.IngressHistogram = []uint64{5}
		}
		bench.core.links = append(bench.core.links, l)
	}
	b.ReportAllocs()
	for b.Loop() {
		size := 0
		for offset := 0; offset <= 10_000; offset += 500 {
			req := Request{ReplyTo: "r", Properties: props("operation=QUERY", "entityType=router.link", fmt.Sprint("offset=", offset), "count=500"),
				Body: amqp.Map{{Key: "attributeNames", Value: amqp.List{}}}}
			resp := bench.Handle(req)
			size += len(resp.Append(nil, &req))
		}
		b.ReportMetric(float64(size), "reply-bytes")
	}
}

// Append appends the reply message to req, addressed and correlated (MG 2.2). A table that is too large is replaced by an
// error reply.
func (r *Response) Append(b []byte, req *Request) []byte { return r.append(b, req, &requestMemory{}) }
