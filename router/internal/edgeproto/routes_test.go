package edgeproto

import (
	"strconv"
	"strings"
	"testing"

	"qdrouter/address"
)

// EDGE 2.12.
func TestVerdicts(t *testing.T) {
	q, key := Question{"a.b.c", true}, address.RouteKey(true, "a.b/#")
	events := map[string]func(*Routes){
		"route":    func(r *Routes) { r.Set(key, RouteExists) },
		"respelt":  func(r *Routes) { r.Set(address.RouteKey(true, "a/b/#"), RouteExists) },
		"outward":  func(r *Routes) { r.Set(address.RouteKey(false, "a.b/#"), RouteExists) },
		"invalid":  func(r *Routes) { r.Set("", RouteExists); r.Set("M0a.b.c", RouteExists) },
		"template": func(r *Routes) { r.Set(key, RouteOfTemplate) },
		"removed":  func(r *Routes) { r.Set(key, RouteRemoved) },
		"all":      func(r *Routes) { r.Listed(true) },
		"some":     func(r *Routes) { r.Listed(false) },
		"older":    (*Routes).Unlisted,
		"lost":     (*Routes).UplinkLost,
		"expired":  (*Routes).DropStale,
		"yes":      func(r *Routes) { r.Answered(q, true) },
		"no":       func(r *Routes) { r.Answered(q, false) },
		"full": func(r *Routes) {
			for i := range maxAnswerBytes / answerOverhead {
				r.Answered(Question{Address: strconv.Itoa(i)}, true)
			}
		},
	}
	for want, histories := range map[Verdict][]string{
		Unknown:   {"", "some", "template all", "template all lost", "all lost older", "yes no", "yes lost expired no", "yes lost yes no", "full yes", "route all lost older expired"},
		Plain:     {"all", "outward all", "invalid all", "route all removed", "route all lost all expired", "yes all"},
		WasPlain:  {"all lost"},
		Routed:    {"route all", "route some", "route respelt all removed", "route all lost route all expired", "route all lost respelt all"},
		WasRouted: {"route all lost", "route all lost older", "yes lost", "yes lost no", "some yes"},
		Missing:   {"route all lost all"},
	} {
		for _, history := range histories {
			var r Routes
			for event := range strings.FieldsSeq(history) {
				events[event](&r)
			}
			if got, _ := r.Judge(q); got != want {
				t.Errorf("after %q: verdict %d, want %d", history, got, want)
			}
		}
	}
}
