package shared

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
)

// maxReplySize includes the retirements, and the annotations of the routers on the path.
const maxReplySize = 2 * config.MaxSharedSize

// A Request asks a source for its version.
type Request struct {
	ReplyTo   string // the follower's own address for the shared file
	ID        string // a random id, so that only a router that has seen the request can answer
	WantsText bool
	Serial    int64 // of the text of a hub that asks, so that a hub without a text learns where to get one
}

// A Reply is a source's answer or announcement.
type Reply struct {
	ID     string // the id of the follower's last request
	Source string
	Version
	Announcement bool
	IsExcerpt    bool                // the text is an excerpt, which stays the same under a higher serial if its digest does
	Retired      []config.Retirement // those of the text, if the reply has it
	Name         string              // the shared file's name, if the reply has the text
	Packed       []byte              // the result of [Pack]; nil = the reply has no text
}

// Encode returns the message for the address to.
func (q *Request) Encode(to string) []byte {
	body := amqp.Map{{Key: "id", Value: q.ID}, {Key: "wantsText", Value: q.WantsText}}
	if q.Serial > 0 {
		body = append(body, amqp.MapEntry{Key: "held", Value: q.Serial})
	}
	return encode(amqp.Properties{To: amqp.Some(to), ReplyTo: amqp.Some(q.ReplyTo)}, body)
}

// Encode returns the message for the address to.
func (r *Reply) Encode(to string) []byte {
	body := amqp.Map{{Key: "id", Value: r.ID}, {Key: "source", Value: r.Source}, {Key: "serial", Value: r.Serial}, {Key: "digest", Value: r.Digest}}
	if r.Announcement {
		body = append(body, amqp.MapEntry{Key: "announcement", Value: true})
	}
	if r.IsExcerpt {
		body = append(body, amqp.MapEntry{Key: "excerpt", Value: true})
	}
	if r.Packed != nil && r.Retired != nil {
		retired, _ := json.Marshal(r.Retired) // strings only
		body = append(body, amqp.MapEntry{Key: "retired", Value: retired})
	}
	if r.Packed != nil {
		body = append(body, amqp.MapEntry{Key: "name", Value: r.Name}, amqp.MapEntry{Key: "text", Value: r.Packed})
	}
	return encode(amqp.Properties{To: amqp.Some(to)}, body)
}

func encode(p amqp.Properties, body amqp.Map) []byte {
	m := amqp.Message{Properties: &p, BodyKind: amqp.BodyValue, Body: body}
	return m.Append(nil)
}

// maxFieldSize bounds the id and the reply address, which a source keeps for each follower.
const maxFieldSize = 600

// DecodeRequest returns nil unless message is a request whose reply goes to a router. A client
// therefore cannot get the text through a router of Qpid Dispatch, which would pass its request on.
func DecodeRequest(message []byte) *Request {
	replyTo, body := decode(message, access.MaxConfigurationRequest)
	q := &Request{ReplyTo: replyTo, ID: field[string](body, "id"), WantsText: field[bool](body, "wantsText"), Serial: field[int64](body, "held")}
	if q.ID == "" || len(q.ID)+len(q.ReplyTo) > maxFieldSize || !access.IsConfigurationOfOne(q.ReplyTo) {
		return nil
	}
	return q
}

// DecodeReply returns nil unless message is a reply to a request with this id. A source sets no reply
// address. A restricted edge router must set one in every such message, so it cannot forge a reply.
func DecodeReply(message []byte, id string) *Reply {
	if !bytes.Contains(message, []byte(id)) { // other messages are not worth decoding
		return nil
	}
	replyTo, body := decode(message, maxReplySize)
	r := &Reply{ID: field[string](body, "id"), Source: field[string](body, "source"),
		Version:      Version{field[int64](body, "serial"), field[string](body, "digest")},
		Announcement: field[bool](body, "announcement"), Name: field[string](body, "name"), Packed: field[[]byte](body, "text")}
	r.IsExcerpt = field[bool](body, "excerpt")
	if retired := field[[]byte](body, "retired"); retired != nil && json.Unmarshal(retired, &r.Retired) != nil {
		return nil
	}
	if r.ID != id || r.Serial < 1 || replyTo != "" {
		return nil
	}
	return r
}

func decode(message []byte, limit int) (replyTo string, body amqp.Map) {
	if len(message) > limit {
		return "", nil
	}
	m, err := amqp.DecodeMessage(message)
	if err != nil || m.Properties == nil {
		return "", nil
	}
	body, _ = m.Body.(amqp.Map)
	return m.Properties.ReplyTo.V, body
}

func field[T any](body amqp.Map, key string) T {
	v, _ := body.Get(key)
	value, _ := v.(T)
	return value
}

// Pack compresses a text for [Reply.Packed].
func Pack(t *config.SharedText) []byte {
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // fails only for an invalid level
	_, _ = w.Write(t.Data)                                     // a Buffer takes everything
	_ = w.Close()
	return packed.Bytes()
}

// Text returns the text of a reply, or why it is invalid.
func (r *Reply) Text() (*config.SharedText, error) {
	data, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(r.Packed)), config.MaxSharedSize+1))
	if err != nil {
		return nil, fmt.Errorf("the text cannot be decompressed: %w", err)
	}
	return parse(r.Name, data, r.Version, r.Retired)
}

var errOtherVersion = errors.New("the text does not match its serial and checksum")

// parse is [config.ParseNumbered] for a text whose version is known.
func parse(name string, data []byte, v Version, retired []config.Retirement) (*config.SharedText, error) {
	t, err := config.ParseNumbered(name, data, v.Serial, retired)
	if err == nil && VersionOf(t) != v {
		return nil, errOtherVersion
	}
	return t, err
}

// VersionOf returns the version of a text, which may be nil.
func VersionOf(t *config.SharedText) Version {
	if t == nil {
		return Version{}
	}
	return Version{t.Serial, t.Digest}
}
