package issuer

import (
	"bytes"
	"context"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/time/rate"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

const (
	refreshInterval = 5 * time.Minute  // so that a withdrawn key stops working
	retryInterval   = 10 * time.Second // after a failed fetch

	// Tokens that no known key has signed cause demandBurst fetches at once, and then one in each demandInterval.
	demandBurst    = 3
	demandInterval = 5 * time.Second

	maxDocument  = 1 << 20 // bytes of a key set or discovery document
	maxKeys      = 100
	minRSABits   = 2048
	maxErrorText = 1024 // bytes
)

// keyState is the result of the loads so far.
type keyState struct {
	keys     []jose.JSONWebKey // of the last successful load
	loadedAt time.Time
	err      error // of the last load
	fetches  int   // that have been started
}

// A keyCache keeps the keys of an issuer.
type keyCache struct {
	settings *Settings
	demands  *rate.Limiter
	wake     chan struct{}
	stopped  chan struct{}
	cancel   context.CancelFunc

	mu       sync.Mutex
	state    keyState
	file     []byte        // the content of the key file that has given the keys, or nil
	fetching chan struct{} // closed when the fetch in progress ends; nil if there is none
}

func newKeyCache(s *Settings, known keyState) *keyCache {
	ctx, cancel := context.WithCancel(context.Background())
	c := &keyCache{
		settings: s, demands: rate.NewLimiter(rate.Every(demandInterval), demandBurst), wake: make(chan struct{}, 1),
		stopped: make(chan struct{}), cancel: cancel, state: keyState{keys: known.keys, loadedAt: known.loadedAt},
	}
	if s.File != "" {
		c.forLogin()
		close(c.stopped)
	} else {
		c.requestFetch()
		go c.run(ctx)
	}
	return c
}

func (c *keyCache) close() {
	c.cancel()
	<-c.stopped
}

func (c *keyCache) current() keyState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// forLogin returns the keys, and whether they have just been loaded. A file is read every time.
func (c *keyCache) forLogin() (k keyState, fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if fresh = c.settings.File != ""; fresh {
		c.record(c.readFile())
	}
	return c.state, fresh
}

// readFile returns the keys in the file, which it parses only if it has changed. The caller holds mu.
func (c *keyCache) readFile() ([]jose.JSONWebKey, error) {
	data, err := safefile.Read(c.settings.File, maxDocument)
	if err != nil {
		return nil, err
	}
	if c.file != nil && bytes.Equal(data, c.file) {
		return c.state.keys, nil
	}
	keys, err := parseKeys(c.settings.File, data)
	if c.file = data; err != nil {
		c.file = nil
	}
	return keys, err
}

// refresh waits for the fetch in progress, or for a new one if the rate allows that. It returns the keys, and whether a fetch has ended.
func (c *keyCache) refresh(ctx context.Context) (k keyState, fetched bool) {
	c.mu.Lock()
	if c.fetching == nil && c.demands.Allow() {
		c.requestFetch()
	}
	done, number := c.fetching, c.state.fetches
	c.mu.Unlock()
	if done != nil {
		select {
		case <-done:
			fetched = true
		case <-c.stopped:
		case <-ctx.Done():
		}
	}
	k = c.current()
	k.fetches = number // a later one has not ended
	return k, fetched
}

// requestFetch starts a fetch unless one is in progress. The caller holds mu.
func (c *keyCache) requestFetch() {
	if c.fetching == nil {
		c.fetching = make(chan struct{})
		c.state.fetches++
		c.wake <- struct{}{}
	}
}

// run fetches the keys when they are due or requested, until ctx ends.
func (c *keyCache) run(ctx context.Context) {
	defer close(c.stopped)
	for wait := refreshInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
			c.mu.Lock()
			c.requestFetch()
			c.mu.Unlock()
			continue
		case <-c.wake:
		}
		keys, err := c.settings.fetchKeys(ctx)
		if ctx.Err() != nil {
			return
		}
		if wait = refreshInterval; err != nil {
			wait = retryInterval
		}
		c.mu.Lock()
		c.record(keys, err)
		close(c.fetching)
		c.fetching = nil
		c.mu.Unlock()
	}
}

// record stores the result of a load. The previous keys stay in use after a failure, but not if the provider has withdrawn them all. The
// caller holds mu.
func (c *keyCache) record(keys []jose.JSONWebKey, err error) {
	if (err == nil) != (c.state.err == nil) {
		c.settings.Note(err)
	}
	if c.state.err = err; err == nil || errors.Is(err, errNoKeys) {
		c.state.keys, c.state.loadedAt = keys, time.Now()
	}
}

// Status returns the ids of the keys in use, when they were loaded, and the error of the last attempt.
func (i *Issuer) Status() (keyIDs []string, loadedAt time.Time, err error) {
	k, _ := i.keys.forLogin()
	for _, key := range k.keys {
		keyIDs = append(keyIDs, key.KeyID)
	}
	if k.err != nil { // the provider writes some of the text
		err = errors.New(safetext.Truncate(safetext.Redact(k.err.Error()), maxErrorText))
	}
	return keyIDs, k.loadedAt, err
}

// CheckFile returns why a file has no usable keys, or nil.
func CheckFile(path string) error {
	data, err := safefile.Read(path, maxDocument)
	if err == nil {
		_, err = parseKeys(path, data)
	}
	return err
}

var errNoKeys = fmt.Errorf("it has no signature key of the types EC, Ed25519, or RSA with at least %d bits", minRSABits)

// parseKeys returns the public signature keys of a key set, and skips the others (RFC 7517 §5). origin names it in errors.
func parseKeys(origin string, data []byte) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	text, err := textfile.Decode(data)
	if err != nil || json.Unmarshal([]byte(text), &set) != nil || set.Keys == nil {
		return nil, fmt.Errorf(`%s: it is not a JSON Web Key Set, which has the form {"keys": [...]}`, origin)
	}
	if len(set.Keys) > maxKeys {
		return nil, fmt.Errorf("%s: it has more than %d keys", origin, maxKeys)
	}
	var skipped string
	for n, encoded := range set.Keys {
		if key, err := signatureKey(encoded); err == nil {
			keys = append(keys, key)
		} else {
			skipped += fmt.Sprintf("; key %d: %v", n+1, err)
		}
	}
	if keys == nil {
		return nil, fmt.Errorf("%s: %w%s", origin, errNoKeys, safetext.Truncate(skipped, maxErrorText/2))
	}
	return keys, nil
}

// signatureKey returns the public part of a key, or why it cannot verify tokens.
func signatureKey(encoded []byte) (key jose.JSONWebKey, err error) {
	var members map[string]json.RawMessage
	var purpose struct {
		Operations []string `json:"key_ops"`
	}
	if json.Unmarshal(encoded, &members) != nil || json.Unmarshal(encoded, &purpose) != nil {
		return key, errors.New("it is not a JSON Web Key")
	}
	// The thumbprints are not used, and go-jose refuses the padded ones of some providers.
	delete(members, "x5t")
	delete(members, "x5t#S256")
	encoded, _ = json.Marshal(members) // they have just been decoded
	if err := key.UnmarshalJSON(encoded); err != nil {
		return key, err
	}
	key = key.Public()
	switch public, isRSA := key.Key.(*rsa.PublicKey); {
	case !key.Valid():
		return key, errors.New("it has no public key")
	case isRSA && public.N.BitLen() < minRSABits:
		return key, fmt.Errorf("it has %d bits", public.N.BitLen())
	case key.Use == "enc" || (purpose.Operations != nil && !slices.Contains(purpose.Operations, "verify")):
		return key, errors.New("its use or key_ops excludes signatures")
	}
	return key, nil
}
