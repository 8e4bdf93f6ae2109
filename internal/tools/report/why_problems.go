package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// isJudged reports whether the broker lists the problems of the queue or topic, unlike releases up to 0.3.
func (h hostedRow) isJudged() bool { return h.rows.has("problems") }

// findings returns what the broker says about the queue or topic. One without a code is only a note.
func (h hostedRow) findings() (reasons []reason) {
	list, _ := h.get("problems").([]any)
	for _, item := range list {
		m, _ := item.(client.Map)
		kind, level := problem.Kind(m.Text("kind")), severityNormal
		if problem.ParseSeverity(m.Text("severity")) >= problem.Warning {
			level = severityWarning
		}
		r := h.reason(m.Text("code"), level, "%s", m.Text("text"))
		r.kind, r.reporter = kind, h.at
		shown := "--queues"
		if id := m.Text("connectionId"); id != "" && m.Text("router") != "" {
			r.router, r.connection, shown = m.Text("router"), id, "--clients"
			r.option = cmp.Or(h.at.surveyed[r.router], &routerView{router: r.router}).targetOption()
		}
		switch kind {
		case problem.ConsumerStuck, problem.ConsumerBlocks:
			r.keepOpen = kind == problem.ConsumerStuck && r.code == "no-credit"
		case problem.ForwardWaits:
			r.next = whyStep(h.forwardTarget())
		case problem.NoConsumer:
		default:
			r.next = r.option.qdstat(shown).advising(escapeInvisible(m.Text("remedy")))
		}
		reasons = append(reasons, r)
	}
	return reasons
}

// addFindings adds what the brokers say about the address. That replaces the vaguer reasons that routers give for the same. But only
// a router knows that a consumer has not received its unsettled messages.
func (d *diagnosis) addFindings() {
	var found []reason
	for _, q := range d.queues {
		found = append(found, slices.DeleteFunc(q.findings(), func(r reason) bool {
			if r.kind == problem.ConsumerStuck && r.code == "unsettled" {
				return slices.ContainsFunc(d.reasons, func(o reason) bool {
					return o.code == "not-reading" && o.router == r.router && o.connection == r.connection
				})
			}
			return r.kind == problem.NoConsumer && !d.lacksConsumer(q) // the broker does not see those of its waypoint
		})...)
	}
	for _, t := range d.topics {
		found = append(found, t.findings()...)
	}
	d.reasons = slices.DeleteFunc(d.reasons, func(r reason) bool {
		return slices.ContainsFunc(found, func(f reason) bool {
			return (f.kind == problem.NoConsumer && r.code == "no-consumer" && r.severity == severityNormal && r.reporter != nil) ||
				(f.kind == problem.ConsumerBlocks && (r.code == "unsettled" || r.code == "no-credit") && r.router == f.router && r.connection == f.connection)
		})
	})
	for _, r := range found {
		if r.code == "" {
			d.notes = append(d.notes, r.text)
		} else {
			d.add(r)
		}
	}
}

// rewordUnread gives a broker's problem with a stuck consumer the text of the consumer's router, if that still holds the messages.
func (n *snapshot) rewordUnread() {
	for _, s := range n.routers {
		for i, p := range s.problems {
			a := n.addresses[p.Address]
			if p.Kind != problem.ConsumerStuck || a == nil || len(a.queues) == 0 {
				continue
			}
			for _, r := range a.reasons {
				switch where := fmt.Sprintf(" (connection %s of router %s)", r.connection, r.router); {
				case r.code != "not-reading":
				case strings.HasSuffix(p.Text, where), r.router == p.Router && r.connection == fmt.Sprint(p.Connection):
					s.problems[i].Text = "Address " + p.Address + ": " + r.text + where
				}
			}
		}
	}
}

// incidentKinds are the kinds of an address's problems that no link, address or queue shows.
var incidentKinds = []problem.Kind{problem.Unroutable, problem.ConsumerSlow, problem.MessagesDropped, problem.MessagesLost, problem.Irregular,
	problem.AckTimeout, problem.AutoLinkShared, problem.UplinkRefused}

// addListed adds the routers' problems of those kinds. They may be over, so they come first only if nothing is blocked now.
func (d *diagnosis) addListed() {
	var listed []reason
	for _, s := range d.net.routers {
		for _, p := range s.problems {
			if p.Address != d.address || (p.Kind.Rank() > 0 && !slices.Contains(incidentKinds, p.Kind)) ||
				slices.ContainsFunc(d.reasons, func(r reason) bool { return strings.HasSuffix(p.Text, r.text) }) {
				continue
			}
			r := reason{code: string(p.Kind), text: p.Text, router: s.router, next: step{advice: escapeInvisible(p.Remedy)}}
			if p.Kind == problem.AutoLinkShared || (!p.Last.IsZero() && d.net.opts.Now().Sub(p.Last) > time.Minute) {
				d.notes = append(d.notes, strings.TrimSuffix(r.sentence(), "."))
			} else {
				listed = append(listed, r)
			}
		}
	}
	if len(listed) > 0 && len(d.reasons) == 1 && d.has("no-sender") { // an anonymous sender has no link to the address
		listed[0].hint, listed[0].cause, d.reasons = d.reasons[0].hint, d.reasons[0].cause, nil
	}
	d.reasons = append(d.reasons, listed...)
}
