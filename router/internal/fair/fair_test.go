package fair

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// A client has connected at the minute of its letter.
type client struct {
	name  byte
	ended int64
	asked int // calls of Ended
}

func (c *client) Began() int64 { return int64(c.name) * int64(time.Minute) }

func (c *client) Ended() int64 {
	c.asked++
	return c.ended
}

var departures int64

const size = 16 << 10

// A script has these words: "axxy" queues three deliveries of the client a, to x, x and y; "a!" ends that client just after the next has
// connected, and "a!!" a minute later; "." sends one delivery. The rest are sent at its end.
var scripts = map[string]struct{ script, want string }{
	"one flow":              {"axyx", "aaa"},
	"busy flows alternate":  {"axxx bxxx", "ababab"},
	"a quiet one goes next": {"axxx bxxx . . . cx", "abacbab"},
	"idle time is lost":     {"axxxxxx . . . . bxxx", "aaaabbaba"},
	"a reconnection":        {"axxx a! bxx", "aaabb"},
	"to another address":    {"axxx a! byy", "ababa"},
	"an older client":       {"bxxx b! axx", "babab"},
	"a bystander":           {"axxx a!! bxx", "ababa"},
	"beside another":        {"bxxx ay . . b! cx", "babbc"},
	"a chain":               {"axx a! bxx b! cx", "aabbc"},
}

func play(t *testing.T, start func() (queue func(*client, string), send func() *client)) {
	for name, c := range scripts {
		queue, send := start()
		clients, got := map[byte]*client{}, ""
		for word := range strings.FieldsSeq(c.script) {
			clients[word[0]] = cmp.Or(clients[word[0]], &client{name: word[0]})
			switch {
			case word == ".":
				got += string(send().name)
			case word[1] == '!':
				c := clients[word[0]]
				c.ended = c.Began() + int64(len(word)-1)*int64(time.Minute) + overlap/2
				departures++
			default:
				for _, destination := range word[1:] {
					queue(clients[word[0]], string(destination))
				}
			}
		}
		for len(got) < len(c.want) {
			got += string(send().name)
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func sharedLink() (func(*client, string), func() *client) {
	type delivery struct {
		from *client
		turn int64
	}
	var o Order[*client]
	var waiting []delivery
	queue := func(c *client, to string) {
		o.Departures = departures
		waiting = append(waiting, delivery{c, o.Book(c, to, Cost(size, 4))})
	}
	return queue, func() *client {
		slices.SortStableFunc(waiting, func(a, b delivery) int { return cmp.Compare(a.turn, b.turn) })
		d := waiting[0]
		waiting = waiting[1:]
		o.Sent(d.turn)
		return d.from
	}
}

func separateLinks() (func(*client, string), func() *client) {
	var s Scheduler[*client, *client]
	var arrival int64
	queue := func(c *client, to string) {
		arrival++
		s.Departures = departures
		s.Wait(&Entry[*client, *client]{Link: c}, Head[*client]{c, to, arrival, false})
	}
	return queue, func() *client {
		defer s.EndTurn(Cost(size, 4))
		return s.BeginTurn()
	}
}

func TestOrderWithinALink(t *testing.T) { play(t, sharedLink) }
func TestOrderAmongLinks(t *testing.T)  { play(t, separateLinks) }

func TestEndlessNewFlowsStarveNoOther(t *testing.T) {
	for _, start := range []func() (func(*client, string), func() *client){sharedLink, separateLinks} {
		queue, send := start()
		steady, got := &client{name: 'a'}, 0
		for range 5 {
			queue(steady, "x")
		}
		for i := range 1000 {
			queue(&client{name: 'b'}, fmt.Sprint(i))
			if send() == steady {
				got++
			}
		}
		if got != 5 {
			t.Errorf("%d of 5 deliveries have left", got)
		}
	}
}

func TestBatchFollowsTheNetwork(t *testing.T) {
	var b Batch
	for _, step := range []struct {
		bytes  int
		waited time.Duration
		want   int
	}{
		{100, 0, minBatch}, {minBatch, 0, 4608}, {4608, time.Millisecond, 5184}, {100, 0, 5184},
		{10_000, 4 * time.Millisecond, 5000}, {16 << 10, time.Second, minBatch},
		{minBatch, 0, minBatch}, // on a slow link, one write may fit into the space that a packet has freed
	} {
		b.Wrote(step.bytes, step.waited)
		if b.Size() != step.want {
			t.Errorf("%+v: got %d", step, b.Size())
		}
	}
}

// RT F90. The socket of a slow link takes the first bytes of a burst without a wait, like that of a fast link.
func TestBatchGrowsLittleWhileTheSocketFills(t *testing.T) {
	for taken, most := range map[int]int{32 << 10: 10 << 10, 128 << 10: 24 << 10, 4 << 20: maxBatch} {
		var b Batch
		for written := 0; written < taken; b.Wrote(b.Size(), 0) {
			written += b.Size()
		}
		if b.Size() > most || b.Size() < most/2 {
			t.Errorf("after %d bytes, the batch has %d", taken, b.Size())
		}
	}
}

func TestNewFlowsCauseNoScan(t *testing.T) {
	for _, start := range []func() (func(*client, string), func() *client){sharedLink, separateLinks} {
		queue, _ := start()
		first := &client{name: 1}
		queue(first, "x")
		for name := range byte(100) {
			queue(&client{name: 2 + name}, "x")
		}
		if first.asked > 5 {
			t.Errorf("a waiting flow was checked %d times", first.asked)
		}
	}
}

func TestMixedLinksGetEverySecondTurn(t *testing.T) {
	var s Scheduler[*client, rune]
	c, got := &client{name: 'a'}, ""
	for i, link := range "abcXY" {
		s.Wait(&Entry[*client, rune]{Link: link}, Head[*client]{Flow: c, Arrival: int64(i), Mixed: link < 'a'})
	}
	for s.IsBusy() {
		got += string(s.BeginTurn())
		s.EndTurn(1)
	}
	if want := "XaYbc"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
