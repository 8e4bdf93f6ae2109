package quota

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The code that applies a limit to a message says in its refusal whether the message would exceed it with nothing else charged. A queue
// that forwards waits after any other refusal (QUEUE 14.5).

const infoTooLarge amqp.Symbol = "too-large"

// MarkTooLarge returns a refusal that says so in its info map, if tooLarge is set.
func MarkTooLarge(e *amqp.Error, tooLarge bool) *amqp.Error {
	if !tooLarge || IsTooLarge(e) {
		return e
	}
	decoded, _ := e.Info.Value()
	info, _ := decoded.(amqp.Map)
	marked := *e
	marked.Info = amqp.AppendValue(nil, append(info, amqp.MapEntry{Key: infoTooLarge, Value: true}))
	return &marked
}

// IsTooLarge reads the result of [MarkTooLarge].
func IsTooLarge(e *amqp.Error) bool { return !queuelink.Lookup(e.Info, infoTooLarge).IsNull() }

// Empty returns a book with the same limits and no usage.
func (b *Book) Empty() *Book { return &Book{limits: b.limits, severalTenants: b.severalTenants} }

// Exceeds reports whether a message takes a user beyond a limit. It is for a result of [Book.Empty]. An eighth of the memory stands for
// the links and empty queues, which no consumer frees.
func (b *Book) Exceeds(h Headroom, user string, m Usage) bool {
	return !b.fitsDisk(user, m.Disk, 0) || b.exceeded(h, NewAccount(user), m.Memory, b.Usable(user)/8) != withinLimits
}
