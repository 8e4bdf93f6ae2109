package sections

import "qdrouter/broker/queue"

// A member that restarts with unedited sections may have missed an edit, or may be part of its rollback.
// The member cannot tell which. It applies such a section unless the queue would then drop more messages.

// mayBeOutdated reports whether a section would make its queue drop more messages, although this member
// has had it since before the last applied edit.
func (p *Plan) mayBeOutdated(s *Step) bool {
	return p.clustered && p.firstReadAt <= p.record.ReadAt && s.stored != nil && dropsMore(s.stored.Definition, s.wanted)
}

// dropsMore reports whether a queue or topic with the definition d may drop messages that it keeps with was.
func dropsMore(was, d *queue.Definition) bool {
	isLower := func(from, to int64) bool { return to > 0 && (from == 0 || to < from) } // 0 means no limit
	dropsAtLimit := func(d *queue.Definition) bool { return d.Ring || d.Topic.Drop }
	switch {
	case dropsAtLimit(d) && (!dropsAtLimit(was) || isLower(was.MaxCount, d.MaxCount) || isLower(was.MaxSize, d.MaxSize)):
	case d.LastValueKey != "" && d.LastValueKey != was.LastValueKey:
	case isLower(was.Topic.ExpirySeconds, d.Topic.ExpirySeconds), isLower(was.MaxTTL, d.MaxTTL), isLower(was.DefaultTTL, d.DefaultTTL):
	case d.DeadLetterAddress == queue.NoDeadLetters && was.DeadLetterAddress != queue.NoDeadLetters:
	case d.ExpiryAddress == "" && was.ExpiryAddress != "":
	case d.Lifetime != queue.Manual && d.Lifetime != was.Lifetime:
	default:
		return false
	}
	return true
}
