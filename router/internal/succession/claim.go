package succession

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"qdrouter/address"
)

// A standing is how far a claim has got. Its value is the letter in an announcement.
type standing byte

const (
	waiting standing = 'w' // the connection is not served yet
	holding standing = 'h' // the connection has the id
	proven  standing = 'p' // the connection has the id, and its peer has been heard since another claim appeared
)

// A Title is how far policy entitles an edge router to an id (EDGE 5.2a). Its value is the letter in an announcement.
type Title byte

// The titles.
const (
	Unnamed  Title = 'i' // only the role, or a bare wildcard among the sources, allows the id
	Allowed  Title = 'o' // a prefix or pattern among the sources allows the id
	Assigned Title = 'a' // policy names the id, or does not restrict the edge router
)

// Compare orders titles from the least to the best. An edge router yields its id to one with a better title.
func (t Title) Compare(other Title) int {
	order := []Title{Unnamed, Allowed, Assigned}
	return cmp.Compare(slices.Index(order, t), slices.Index(order, other))
}

// A claim is one connection's request for the id of an edge router.
type claim struct {
	Statement
	id       string
	title    Title
	standing standing
	age      time.Duration // how long a proven claim had held the id when a rival claim appeared; otherwise 0
}

// precedes reports whether c comes before another claim: only the other's router has been refused, or
// else c has held the id for longer, or else it has the lower ticket. All interior routers get the same result.
func (c *claim) precedes(other *claim) bool {
	if c.wasRefused != other.wasRefused {
		return other.wasRefused
	}
	return cmp.Or(cmp.Compare(other.age, c.age), cmp.Compare(c.Ticket, other.Ticket)) < 0
}

// keyPrefix starts the key under which an interior router announces a claim, like an address. No
// client can name the phase, and routers that do not know claims ignore it as a directory record.
const keyPrefix = string(address.Mobile) + "e$queues/edge/"

// key returns the announcement of c: LETTERS/AGE/TICKET,PREDECESSOR,.../ID. The letters are its standing,
// its title and, if its router has been refused, "r". The age is in milliseconds.
func (c *claim) key() string {
	tickets := string(c.Ticket)
	for _, t := range c.predecessors {
		tickets += "," + string(t)
	}
	letters := string([]byte{byte(c.standing), byte(c.title)})
	if c.wasRefused {
		letters += "r"
	}
	return fmt.Sprintf("%s%s/%d/%s/%s", keyPrefix, letters, c.age.Milliseconds(), tickets, c.id)
}

// IsAnnouncement reports whether the key of an announced address is that of a claim.
func IsAnnouncement(key string) bool { return strings.HasPrefix(key, keyPrefix) }

// parseKey returns the claim of an announcement, or nil if that is malformed.
func parseKey(key string) *claim {
	fields := strings.SplitN(strings.TrimPrefix(key, keyPrefix), "/", 4)
	if len(fields) < 4 || len(fields[0]) < 2 {
		return nil
	}
	c := &claim{id: fields[3], standing: standing(fields[0][0]), title: Title(fields[0][1])}
	age, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil || (c.standing != waiting && c.standing != holding && c.standing != proven) {
		return nil
	}
	c.age, c.wasRefused = time.Duration(age)*time.Millisecond, fields[0][2:] == "r"
	tickets := strings.Split(fields[2], ",")
	c.Ticket = Ticket(tickets[0])
	for _, t := range tickets[1:] {
		c.predecessors = append(c.predecessors, Ticket(t))
	}
	return c
}
