package quota

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The code that applies a limit to a message says in its refusal whether the message would exceed
// it with nothing else charged. A queue that forwards waits after any other refusal (QUEUE 14.5).

const infoTooLarge amqp.Symbol = "too-large"

// MarkTooLarge returns a copy of the refusal e whose info map says that the message alone exceeds
// the limit, so that a retry cannot succeed. It returns e itself unless tooLarge is set.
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

// IsTooLarge reports whether a refusal says that the message alone exceeds the limit; see
// [MarkTooLarge].
func IsTooLarge(e *amqp.Error) bool { return !queuelink.Lookup(e.Info, infoTooLarge).IsNull() }

// Empty returns a book with the same limits and no usage.
func (b *Book) Empty() *Book { return &Book{limits: b.limits, severalTenants: b.severalTenants} }

// Exceeds reports whether a message with the usage m takes a user beyond a limit. Call it on a
// result of [Book.Empty], to find out whether the message can ever fit. It reserves an eighth of
// the memory for links and empty queues, which no consumer frees.
func (b *Book) Exceeds(h Headroom, user string, m Usage) bool {
	return !b.fitsDisk(user, m.Disk, 0) || b.exceeded(h, NewAccount(user), m.Memory, b.Usable(user)/8) != withinLimits
}
