package router

import "qdrouter/amqp"

// countIngressRouter counts a delivery that entered the network at another router.
func (out *outLink) countIngressRouter(router int) {
	if more := router + 1 - len(out.ingressCounts); more > 0 {
		out.ingressCounts = append(out.ingressCounts, make([]uint64, more)...)
	}
	out.ingressCounts[router]++
}

// linkCounts holds the statistics of a link.
type linkCounts struct {
	LinkCounts
	rate settleRate
}

// settleRate counts settlements per second over the last five whole seconds (RT 6.1).
type settleRate struct {
	second  uint32
	buckets [6]uint32
}

// advance moves the window to now and clears the buckets that it passes.
func (s *settleRate) advance(now uint32) {
	for n := 0; s.second != now && n < len(s.buckets); n++ {
		s.second++
		if now-s.second >= uint32(len(s.buckets)) {
			s.second = now - uint32(len(s.buckets)) + 1
		}
		s.buckets[s.second%uint32(len(s.buckets))] = 0
	}
	s.second = now
}

func (s *settleRate) add(n, now uint32) {
	if s.second != now {
		s.advance(now)
	}
	s.buckets[now%uint32(len(s.buckets))] += n
}

// perSecond returns the average over the five whole seconds before now, which is in seconds. It also advances the window.
func (s *settleRate) perSecond(now uint32) uint32 {
	s.advance(now)
	var sum uint32
	for i, n := range s.buckets {
		if uint32(i) != now%uint32(len(s.buckets)) {
			sum += n
		}
	}
	return sum / uint32(len(s.buckets)-1)
}

// countOutcome counts n deliveries that were settled with the outcome code. Only accepted and rejected ones count towards the
// settle rate. now is in seconds.
func (k *linkCounts) countOutcome(code uint64, n, now uint32) {
	switch code {
	case amqp.CodeAccepted:
		k.Accepted += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeRejected:
		k.Rejected += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeReleased:
		k.Released += uint64(n)
	case amqp.CodeModified:
		k.Modified += uint64(n)
	}
}

// countPresettled counts one presettled delivery, as dropped unless wanted is set.
func (k *linkCounts) countPresettled(wanted bool, now uint32) {
	k.Presettled++
	if wanted {
		k.rate.add(1, now)
	} else {
		k.DroppedPresettled++
	}
}

// countDelay counts a delivery as delayed if it took more than 1 or 10 seconds.
func (k *linkCounts) countDelay(waited uint32) {
	if waited > 10 {
		k.Delayed10Sec++
	} else if waited > 1 {
		k.Delayed1Sec++
	}
}
