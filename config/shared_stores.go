package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// This file decides which shared text gives a broker its queues, topics, subscriptions and templates (CFG B42).

// Supersedes reports whether t, the text in a broker's store, must be used instead of routerText. That is so
// unless routerText is the same text, or has a higher serial. Either text may be nil.
func (t *SharedText) Supersedes(routerText *SharedText) bool {
	return t != nil && (routerText == nil || t.Serial >= routerText.Serial && t.Digest != routerText.Digest)
}

// SharedTextOf returns the text from which c has the shared sections of a broker, or nil if there is none.
func (c *Config) SharedTextOf(broker string) *SharedText {
	if t, ok := c.brokerTexts[broker]; ok {
		return t
	}
	return c.Shared
}

// WithStoredTexts returns c with each broker's shared sections taken from the text in its store, if that
// supersedes c.Shared. stored has those texts by broker. A broker gets no shared sections if those of its store
// do not fit the rest of the configuration, or if check refuses them; refusals then says why. The result is c
// if no broker's text changes, or if c has no shared text.
func (c *Config) WithStoredTexts(stored map[string]*SharedText, check func(*Config) error) (_ *Config, refusals error) {
	texts := map[string]*SharedText{}
	for broker, t := range stored {
		if c.Shared != nil && t.Supersedes(c.Shared) {
			texts[broker] = nil
		}
	}
	for _, broker := range slices.Sorted(maps.Keys(texts)) {
		texts[broker] = stored[broker]
		trial, err := c.merge(c.Shared, texts)
		if err == nil {
			err = check(trial)
		}
		if err != nil {
			texts[broker] = nil
			refusals = errors.Join(refusals, fmt.Errorf("broker %s cannot use serial %d from its store: %w", broker, stored[broker].Serial, err))
		}
	}
	if maps.EqualFunc(texts, c.brokerTexts, func(a, b *SharedText) bool { return a == b || a != nil && b != nil && a.Digest == b.Digest }) {
		return c, refusals
	}
	merged, err := c.merge(c.Shared, texts)
	if err != nil { // not expected, because fewer sections cause no new conflict
		return c, errors.Join(refusals, err)
	}
	return merged, refusals
}
