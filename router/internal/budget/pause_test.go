package budget

import "testing"

// RT F63, F94a, F94c.
func TestWindowOrPause(t *testing.T) {
	const never = Full + 1
	var (
		receiving = Consumption{IsReceiving: true}
		behind    = Consumption{IsReceiving: true, HasQueuedDeliveries: true}
		farBehind = Consumption{IsReceiving: true, HasQueuedDeliveries: true, HasLargeBacklog: true}
	)
	const whole, stream, queue = UnstreamedBacklog, StreamBacklog, NoOutcomes
	for name, c := range map[string]struct {
		path       Path
		staysOpen  bool
		pausesFrom Fill
	}{
		"presettled stream":                                {Path{Shortage: stream, HasPresettled: true, IsCovered: true}, true, Large},
		"presettled stream beside an uncovered message":    {Path{Shortage: stream, HasPresettled: true}, true, Full},
		"presettled stream of a client that keeps up":      {Path{Shortage: stream, HasPresettled: true, IsCovered: true, Client: receiving}, true, Large},
		"presettled stream of a client that is behind":     {Path{Shortage: stream, HasPresettled: true, IsCovered: true, Client: behind}, true, Full},
		"presettled stream of a client that is far behind": {Path{Shortage: stream, HasPresettled: true, IsCovered: true, Client: farBehind}, false, never},
		"presettled stream to a stopped link":              {Path{Shortage: stream, HasPresettled: true, IsCovered: true, HasStopped: true}, false, never},
		"the same, after the window has closed":            {Path{Shortage: stream, HasPresettled: true, HasStopped: true, IsWindowClosed: true}, false, never},
		"unsettled stream":                                 {Path{Shortage: stream, HasUnsettled: true}, false, Full},

		"whole message beside covered streams":         {Path{Shortage: whole, HasPresettled: true, IsCovered: true}, true, Full},
		"whole message of a client that is far behind": {Path{Shortage: whole, HasUnsettled: true, Client: farBehind}, false, Full},
		"whole message to a stopped link":              {Path{Shortage: whole, HasUnsettled: true, HasStopped: true}, false, never},

		"presettled to a queue":                              {Path{Shortage: queue, HasPresettled: true, IsCovered: true}, true, Large},
		"presettled to a queue, beside an uncovered message": {Path{Shortage: queue, HasPresettled: true}, true, Full},
		"presettled to a queue, with an idle receiver":       {Path{Shortage: queue, HasPresettled: true, IsCovered: true, HasReceiver: true}, true, Large},
		"presettled to a queue, while receiving":             {Path{Shortage: queue, HasPresettled: true, IsCovered: true, Client: receiving}, false, never},
		"presettled and unsettled to a queue":                {Path{Shortage: queue, HasPresettled: true, HasUnsettled: true}, false, Full},
		"unsettled to a queue":                               {Path{Shortage: queue, HasUnsettled: true}, false, Full},

		"stopped queue, open window":                     {Path{Shortage: queue, HasPresettled: true, HasStopped: true}, false, never},
		"stopped queue, closed window":                   {Path{Shortage: queue, HasPresettled: true, HasStopped: true, IsWindowClosed: true}, false, Full},
		"stopped queue, closed window, an idle receiver": {Path{Shortage: queue, HasPresettled: true, HasStopped: true, IsWindowClosed: true, HasReceiver: true}, false, never},
		"stopped queue, closed window, unsettled":        {Path{Shortage: queue, HasUnsettled: true, HasStopped: true, IsWindowClosed: true}, false, never},
	} {
		if got := c.path.KeepsWindowOpen(); got != c.staysOpen {
			t.Errorf("%s: KeepsWindowOpen is %v", name, got)
		}
		for _, fill := range []Fill{Small, Large, Full} {
			if got := c.path.Pauses(fill); got != (fill >= c.pausesFrom) {
				t.Errorf("%s: Pauses is %v at fill %d", name, got, fill)
			}
		}
		if c.path.KeepsWindowOpen() && !c.path.Pauses(Full) {
			t.Errorf("%s: neither the window nor a pause slows the client", name)
		}
	}
}
