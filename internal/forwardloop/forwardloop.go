// Package forwardloop finds the loops that forwardTo forms among the queues and subscriptions of
// one router (QUEUE 14.6). It ignores selectors.
package forwardloop

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// A Graph says where the messages for an address go next.
type Graph struct {
	next      map[string][]string // maps a queue to its target, and a topic or wildcard to its forwarding subscriptions
	isQueue   map[string]bool
	wildcards []wildcard
}

type wildcard struct {
	name  string
	words queuelink.Words
}

// NewGraph returns a graph without queues.
func NewGraph() *Graph { return &Graph{next: map[string][]string{}, isQueue: map[string]bool{}} }

// Add adds the queue name. topic is its topic if the queue is a subscription, and to is its
// forwardTo target. Either may be "".
func (g *Graph) Add(name, topic, to string) {
	name, topic = address.Plain(name), address.Plain(topic)
	g.isQueue[name] = true
	if to == "" {
		return
	}
	g.next[name] = append(g.next[name], address.Plain(to))
	if topic == "" {
		return
	}
	if g.next[topic] == nil && queuelink.IsWildcard(topic) && queuelink.FitsWildcards(topic) {
		g.wildcards = append(g.wildcards, wildcard{topic, queuelink.WordsOf(topic)})
	}
	g.next[topic] = append(g.next[topic], name)
}

func (g *Graph) after(name string) []string {
	next := slices.Clip(g.next[name])
	if g.isQueue[name] {
		return next
	}
	words := queuelink.WordsOf(name)
	for _, w := range g.wildcards {
		if w.words.Matches(words) {
			next = append(next, g.next[w.name]...)
		}
	}
	return next
}

// Check returns an error that describes the shortest forwarding loop through the queue name, or nil
// if there is no loop. The queue must have been added with the target to.
func (g *Graph) Check(name, to string) error {
	name, to = address.Plain(name), address.Plain(to)
	if name == "" || to == "" {
		return nil
	}
	previous := map[string]string{to: name}
	for open := []string{to}; len(open) > 0 && previous[name] == ""; open = open[1:] {
		for _, next := range g.after(open[0]) {
			if previous[next] == "" {
				previous[next], open = open[0], append(open, next)
			}
		}
	}
	if previous[name] == "" {
		return nil
	}
	loop := []string{name}
	for at := previous[name]; at != name; at = previous[at] {
		loop = append(loop, at)
	}
	slices.Reverse(loop)
	return fmt.Errorf("it forms a loop ('%s' -> '%s'): forward to another address. A name means the same queue or topic at every router",
		name, strings.Join(loop, "' -> '"))
}
