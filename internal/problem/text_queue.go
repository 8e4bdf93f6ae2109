package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file has the phrases that brokers and tools share.

// BinarySize formats a number of bytes in the largest binary unit that gives at least 1.
func BinarySize(n int64) string {
	if n < 1024 {
		return strconv.FormatInt(n, 10)
	}
	units := []string{"KiB", "MiB", "GiB", "TiB", "PiB"}
	f := float64(n)
	i := -1
	for f >= 1024 && i < len(units)-1 {
		f /= 1024
		i++
	}
	switch {
	case f < 10:
		return fmt.Sprintf("%.2f %s", f, units[i])
	case f < 100:
		return fmt.Sprintf("%.1f %s", f, units[i])
	}
	return fmt.Sprintf("%.0f %s", f, units[i])
}

// Messages returns "1 message" or "n messages".
func Messages(n int64) string {
	if n == 1 {
		return "1 message"
	}
	return fmt.Sprintf("%d messages", n)
}

// Size formats a number of bytes with its unit.
func Size(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d bytes", n)
	}
	return BinarySize(n)
}

// LimitText formats the queue limit and the flow-stop threshold that have paused a queue's senders.
// It omits a limit of 0.
func LimitText(limitName string, limit int64, thresholdName string, threshold int64) string {
	if limit == 0 {
		return fmt.Sprintf("%s %d", thresholdName, threshold)
	}
	return fmt.Sprintf("%s %d, %s %d", limitName, limit, thresholdName, threshold)
}

// SubscriptionLabel names a subscription in a sentence. queue is the name of its queue.
func SubscriptionLabel(queue, name, client string, declared bool) string {
	switch {
	case declared:
		return "subscription " + queue
	case client == "":
		return "subscription " + cmp.Or(name, queue)
	case name == "":
		return "subscription of client " + client
	}
	return "subscription " + name + " of client " + client
}

// LooksLikeWildcard reports whether a topic's name has a word that some broker takes for a
// wildcard.
func LooksLikeWildcard(name string) bool {
	words := strings.FieldsFunc(name, func(r rune) bool { return r == '.' || r == '/' })
	return slices.ContainsFunc(words, func(word string) bool { return word == "*" || word == "#" || word == ">" || word == "+" })
}

// WildcardText explains that the subscriptions to name match it literally, although it looks like a
// wildcard.
func WildcardText(name string) string {
	return "Subscribers of " + name + " get only messages sent to exactly that name: " +
		"the wildcards are * and #, and a subscription that an earlier release has created has none"
}

// RepairAdvice returns the remedy for a store that has failed with an error.
func RepairAdvice(failure string) string {
	if strings.Contains(failure, "--salvage") {
		return "salvage the store with the command in that error, then restart the router on the new directory"
	}
	return StoreFailed.Describe().Remedy
}
