package problem

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// A Saturation describes a connection between routers whose bandwidth limits its traffic. Rates are
// in bytes a second.
type Saturation struct {
	From, To string
	Rate     int64
	Delay    time.Duration
	Shares   []Share // the users' parts of the traffic, largest first
}

// A Share is one user's part of a saturated connection.
type Share struct {
	Address string
	Client  Peer
	Rate    int64
}

// Text returns a sentence about the connection.
func (s Saturation) Text() string {
	return fmt.Sprintf("The network link from router %s to router %s is the limit: it carries %s, and messages wait up to %s for it", s.From, s.To, BitRate(s.Rate), Delay(s.Delay))
}

// Users returns a sentence that names the clients and addresses with the largest shares of the
// connection, or "" if there are no shares.
func (s Saturation) Users() string {
	const maxNamed = 3
	var sum int64 // may exceed the rate, because shares are counted before they are compressed and written
	for _, u := range s.Shares {
		sum += u.Rate
	}
	scale := min(1, float64(s.Rate)/float64(max(sum, 1)))
	var names []string
	for _, u := range s.Shares[:min(len(s.Shares), maxNamed)] {
		who := "messages"
		if u.Client != (Peer{}) {
			who = u.Client.String()
		}
		names = append(names, fmt.Sprintf("%s for %s (%s)", who, cmp.Or(u.Address, "unknown addresses"), BitRate(int64(scale*float64(u.Rate)))))
	}
	if len(names) == 0 {
		return ""
	} else if len(s.Shares) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(s.Shares)-maxNamed))
	}
	return "It is used by " + strings.Join(names, ", ")
}

// Delay formats a network delay.
func Delay(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%.1f ms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// BitRate formats a rate in bytes a second.
func BitRate(n int64) string {
	if n*8 < 1e6 {
		return fmt.Sprintf("%.1f kbit/s", float64(n)*8/1e3)
	}
	return fmt.Sprintf("%.1f Mbit/s", float64(n)*8/1e6)
}
