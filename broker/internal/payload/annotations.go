package payload

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// isBrokerAnnotation reports whether only the broker may set a message annotation.
func isBrokerAnnotation(key []byte) bool {
	return isDeadLetterAnnotation(key) || isOriginAnnotation(key) || string(key) == queue.DelayAnnotation || isReleaseCount(key)
}

func isDeadLetterAnnotation(key []byte) bool { return strings.HasPrefix(string(key), deadLetterPrefix) }

// An annotationWriter builds a map from encoded entries. It decodes no value, so its memory is
// proportional to their length.
type annotationWriter struct {
	b     []byte
	count uint32 // keys and values
}

// map32Head is the length of the code, size and count of a map32 (AMQP 1.0 part 1 §1.6.23).
const map32Head = 9

// add copies the entries of an encoded map, except those whose key drop selects.
func (w *annotationWriter) add(annotations amqp.Raw, drop func(key amqp.Raw) bool) {
	it, _ := amqp.IterMap(annotations)
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if drop(key) {
			continue
		}
		if w.b == nil {
			w.b = make([]byte, map32Head, map32Head+len(annotations))
		}
		w.b = append(append(w.b, key...), value...)
		w.count += 2
	}
}

// finish returns the encoded map, or nil if it is empty.
func (w *annotationWriter) finish() []byte {
	if w.b != nil {
		w.b[0] = 0xd1
		binary.BigEndian.PutUint32(w.b[1:], uint32(len(w.b)-5))
		binary.BigEndian.PutUint32(w.b[5:], w.count)
	}
	return w.b
}

// dropKeys returns an encoded map without the names that drop selects, or nil if none remains.
func dropKeys(annotations amqp.Raw, drop func(name []byte) bool) amqp.Raw {
	var w annotationWriter
	w.add(annotations, func(key amqp.Raw) bool {
		name, _ := key.Text()
		return drop(name)
	})
	return w.finish()
}

// MergeAnnotations encodes the message annotations old, with those of an outcome added or replacing
// them (AMQP 1.0 part 3 §3.4.5).
func MergeAnnotations(old, added amqp.Raw) []byte {
	replaced := map[annotationKey]bool{} // clients control the size of both maps, so avoid a quadratic search
	it, _ := amqp.IterMap(added)
	for key, _, ok := it.Next(); ok; key, _, ok = it.Next() {
		replaced[newAnnotationKey(key)] = true
	}
	var w annotationWriter
	w.add(old, func(key amqp.Raw) bool { return replaced[newAnnotationKey(key)] })
	w.add(added, func(amqp.Raw) bool { return false })
	if w.count == 0 {
		return amqp.AppendValue(nil, amqp.Map{})
	}
	return w.finish()
}

// An annotationKey is the same for equal keys, however they are encoded. Some clients send strings
// in place of symbols.
type annotationKey struct {
	name, encoded string
	number        int64
}

func newAnnotationKey(key amqp.Raw) annotationKey {
	if name, ok := key.Text(); ok {
		return annotationKey{name: string(name)}
	}
	if len(key) <= maxNumberSize {
		if n, ok := key.Int(); ok {
			return annotationKey{number: n}
		}
	}
	return annotationKey{encoded: string(key)}
}

// withoutAnnotations returns a copy of a payload without its delivery annotations, and without the
// message annotations that drop selects. The payload must have message annotations.
func withoutAnnotations(payload []byte, s *amqp.Sections, drop func(key []byte) bool) []byte {
	var section []byte
	if kept := dropKeys(s.MessageAnnotations.Value(payload), drop); kept != nil {
		section = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, kept...)
	}
	return slices.Concat(payload[:s.Header.End], section, payload[max(s.Header.End, s.DeliveryAnnotations.End, s.MessageAnnotations.End):])
}

// ConsumerAnnotations returns those annotations of an outcome that a consumer may add, or nil if
// there are none.
func ConsumerAnnotations(given amqp.Raw) amqp.Raw { return dropKeys(given, isBrokerAnnotation) }

// Annotations returns the encoded message annotations of a queued payload, or nil.
func Annotations(payload []byte) amqp.Raw {
	s, _ := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	return s.MessageAnnotations.Value(payload)
}

// annotationText returns the text of a queued payload's message annotation, or "".
func annotationText(payload []byte, key amqp.Symbol) string {
	text, _ := queuelink.Lookup(Annotations(payload), key).Text()
	return string(text)
}

// A message that 0.5.0 has stored may have this added annotation, which counts its releases.
// Consumers do not get it.
const releaseCountAnnotation = "x-opt-qd.releases"

func isReleaseCount(key []byte) bool { return string(key) == releaseCountAnnotation }

// WithoutReleaseCount returns a message's added annotations without the release count, or nil if
// none remain.
func WithoutReleaseCount(annotations []byte) []byte {
	if !bytes.Contains(annotations, []byte(releaseCountAnnotation)) {
		return annotations
	}
	return dropKeys(annotations, isReleaseCount)
}
