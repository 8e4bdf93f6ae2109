package shared

import (
	"path/filepath"
	"strings"

	"qdrouter/config"
)

// An Offer has the replies with which a source serves one text. It is not safe for concurrent use.
type Offer struct {
	source   string
	text     *config.SharedText
	whole    *Reply
	excerpts map[string]*Reply // by content, which many sites share
}

// NewOffer returns the offer of the router with this id.
func NewOffer(source string, t *config.SharedText) *Offer {
	return &Offer{source: source, text: t, excerpts: map[string]*Reply{}}
}

// Text returns the whole text.
func (o *Offer) Text() *config.SharedText { return o.text }

// For returns the reply, with its text, for the follower that has this reply address. Of a text with a roster,
// an edge router gets only its excerpt.
func (o *Offer) For(replyTo string) Reply {
	if o.text.Roster() != nil && strings.HasPrefix(replyTo, "_edge/") {
		return *o.excerpt(RouterOf(replyTo))
	}
	if o.whole == nil {
		o.whole = o.reply(o.text)
	}
	return *o.whole
}

func (o *Offer) excerpt(id string) *Reply {
	data := o.text.Excerpt(id)
	if o.excerpts[string(data)] == nil {
		r := o.reply(&config.SharedText{Name: config.ExcerptName, Data: data, Serial: o.text.Serial, Digest: config.DigestOf(data)})
		r.IsExcerpt, o.excerpts[string(data)] = true, r
	}
	return o.excerpts[string(data)]
}

func (o *Offer) reply(t *config.SharedText) *Reply {
	return &Reply{Source: o.source, Version: VersionOf(t), Name: filepath.Base(t.Name), Packed: Pack(t), Retired: t.Retired}
}

// RouterOf returns the id of the router that has this address for the shared file.
func RouterOf(replyTo string) string {
	words := strings.Split(replyTo, "/")
	return words[max(0, len(words)-2)]
}
