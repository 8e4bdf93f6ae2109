package queue

import "fmt"

// Defaults are the broker's values for the limits that a queue does not set.
type Defaults struct {
	QueueLimit int64 // the default MaxSize, in bytes
	FlowStop   int64 // percentage of each maximum above which senders are stopped; 0 = never
	FlowResume int64 // percentage of each maximum below which senders resume
}

// Check validates the defaults. The error names the attribute.
func (d Defaults) Check() error {
	switch {
	case d.QueueLimit < 0:
		return fmt.Errorf("defaultQueueLimit: %d is below 0", d.QueueLimit)
	case d.FlowStop < 0 || d.FlowStop > 100:
		return fmt.Errorf("defaultFlowStopThreshold: %d is not in 0..100 per cent", d.FlowStop)
	case d.FlowResume < 0 || d.FlowResume > d.FlowStop:
		return fmt.Errorf("defaultFlowResumeThreshold: %d is not between 0 and defaultFlowStopThreshold, which is %d", d.FlowResume, d.FlowStop)
	}
	return nil
}

// Limits are the limits of a queue as configured. nil means not set, whereas 0 turns a limit off.
type Limits struct {
	MaxCount, FlowStopCount, FlowResumeCount *int64 // the capacity and the flow control thresholds, in messages
	MaxSize, FlowStopSize, FlowResumeSize    *int64 // the capacity and the flow control thresholds, in bytes
}

// Resolve writes the limits into d, whose Ring and LastValueKey must already be set. Limits that
// are not set come from the defaults. A ring queue never fills up, so it has flow thresholds only
// if they are set explicitly. Nor has a last-value queue, whose senders replace messages.
// Contradictory limits are an error that names the attribute. ignored lists the resume thresholds
// that have no effect because there is no stop threshold.
func (l Limits) Resolve(d *Definition, def Defaults) (ignored []string, err error) {
	if d.Ring || d.LastValueKey != "" {
		def.FlowStop = 0
	}
	for _, k := range []struct {
		unit              string
		most, stop, below *int64 // as configured
		unlimited         int64
		max, at, resume   *int64 // as resolved
	}{
		{"Count", l.MaxCount, l.FlowStopCount, l.FlowResumeCount, 0, &d.MaxCount, &d.FlowStopCount, &d.FlowResumeCount},
		{"Size", l.MaxSize, l.FlowStopSize, l.FlowResumeSize, def.QueueLimit, &d.MaxSize, &d.FlowStopSize, &d.FlowResumeSize},
	} {
		for i, v := range []*int64{k.most, k.stop, k.below} {
			if v != nil && *v < 0 {
				return nil, fmt.Errorf("%s%s: %d is below 0", [...]string{"max", "flowStop", "flowResume"}[i], k.unit, *v)
			}
		}
		*k.max = valueOr(k.most, k.unlimited)
		*k.at = valueOr(k.stop, percent(*k.max, def.FlowStop, 50))
		switch {
		case *k.max > 0 && *k.at > *k.max:
			return nil, fmt.Errorf("flowStop%s: %d is more than max%s, which is %d", k.unit, *k.at, k.unit, *k.max)
		case *k.at == 0:
			*k.resume = 0
			if k.below != nil && *k.below > 0 {
				ignored = append(ignored, "flowResume"+k.unit)
			}
			continue
		case k.below != nil && *k.below > *k.at:
			return nil, fmt.Errorf("flowResume%s: %d is more than flowStop%s, which is %d", k.unit, *k.below, k.unit, *k.at)
		}
		*k.resume = min(valueOr(k.below, percent(*k.max, def.FlowResume, 0)), *k.at)
		if *k.resume == 0 {
			*k.resume = *k.at
		}
	}
	if d.Ring && d.MaxCount == 0 && d.MaxSize == 0 {
		return nil, fmt.Errorf("maxCount: a ring queue needs maxCount or maxSize")
	}
	return ignored, nil
}

func valueOr(v *int64, otherwise int64) int64 {
	if v == nil {
		return otherwise
	}
	return *v
}

// percent returns p percent of n without overflow. With more = 50 it rounds half up, and with 0 it
// rounds down.
func percent(n, p, more int64) int64 { return n/100*p + (n%100*p+more)/100 }
