package proof

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/xdg-go/scram"

	"qdrouter/amqp/sasl"
)

// A SCRAM is one of the mechanisms of RFC 5802, which differ in their hash.
type SCRAM struct {
	Name string
	hash scram.HashGeneratorFcn
}

// SCRAMs are the supported mechanisms, strongest first. None uses channel binding (CFG M9).
var SCRAMs = []SCRAM{
	{"SCRAM-SHA-512", scram.SHA512},
	{"SCRAM-SHA-256", scram.SHA256},
	{"SCRAM-SHA-1", scram.SHA1},
}

// Keys are what a server keeps of a password (RFC 5802 §3). They belong to one SCRAM.
type Keys = scram.StoredCredentials

// Limits on the iteration count that a server or a users file may specify. Fewer iterations do not protect a password (RFC 7677
// §4), and more let one connection occupy a CPU.
const (
	MinIterations = 4096
	MaxIterations = 1 << 20
)

// Size is how many octets each of the keys has.
func (s SCRAM) Size() int { return s.hash().Size() }

// Keys derives the keys of a password. That takes about a millisecond for 5,000 iterations.
func (s SCRAM) Keys(password, salt string, iterations int) (Keys, error) {
	return s.client("", password).GetStoredCredentialsWithError(scram.KeyFactors{Salt: salt, Iters: iterations})
}

// client normalizes name and password as RFC 5802 §5.1 asks. What SASLprep does not allow, such as
// newer characters, is taken as it is: it is the same at both ends.
func (s SCRAM) client(user, password string) *scram.Client {
	c, err := s.hash.NewClient(user, password, "")
	if err != nil {
		c, _ = s.hash.NewClientUnprepped(user, password, "") // never an error
	}
	return c.WithMinIterations(MinIterations)
}

// Offer admits the clients that prove that they know the password whose keys are in accounts.
func (s SCRAM) Offer(accounts Accounts[Keys]) sasl.Choice {
	return sasl.Choice{Name: s.Name, New: func() sasl.Mechanism {
		m := &scramServer{accounts: accounts}
		server, _ := s.hash.NewServer(m.find) // never an error
		m.conversation = server.NewConversation()
		return m
	}}
}

type scramServer struct {
	accounts     Accounts[Keys]
	conversation *scram.ServerConversation
	asked        bool
	found        bool
	cause        error // the error of find
	keys         Keys  // shares its slices with the conversation
}

func (m *scramServer) find(user string) (Keys, error) {
	keys, err := m.accounts.Find(user)
	keys.StoredKey, keys.ServerKey = slices.Clone(keys.StoredKey), slices.Clone(keys.ServerKey)
	m.keys, m.found, m.cause = keys, err == nil, err
	return keys, err
}

// step passes a response to the conversation, and tries a wrong proof again with the former password.
// The library takes only one set of keys, so the second try resumes a copy with those keys overwritten.
func (m *scramServer) step(response string) (challenge string, err error) {
	before := *m.conversation
	challenge, err = m.conversation.Step(response)
	if !m.found || challenge != scram.ErrInvalidProof || m.accounts.Former == nil {
		return challenge, err
	}
	former, ok := m.accounts.Former()
	if !ok {
		return challenge, err
	}
	copy(m.keys.StoredKey, former.StoredKey)
	copy(m.keys.ServerKey, former.ServerKey)
	m.conversation = &before
	return m.conversation.Step(response)
}

// errMalformed hides the library's text, which quotes the peer.
var errMalformed = errors.New("malformed response")

// Step takes client-first, client-final and the answer to our proof, which goes out as a challenge
// (CFG M9).
func (m *scramServer) Step(response []byte) ([]byte, bool, error) {
	if response == nil && !m.asked {
		m.asked = true // no initial response: ask with an empty challenge
		return nil, false, nil
	}
	if m.conversation.Valid() {
		return nil, true, nil
	}
	challenge, err := m.step(string(response))
	switch {
	case err == nil:
		return []byte(challenge), false, nil
	case m.cause != nil:
		return nil, false, m.cause
	case m.found && challenge == scram.ErrInvalidProof:
		return nil, false, m.accounts.Wrong(m.User())
	}
	return nil, false, errMalformed
}

func (m *scramServer) User() string { return m.conversation.Username() }

// Client is the client's half.
func (s SCRAM) Client(user, password string) sasl.ClientMechanism {
	return &scramClient{name: s.Name, conversation: s.client(user, password).NewConversation()}
}

type scramClient struct {
	name         string
	conversation *scram.ClientConversation
	answered     bool
	failed       bool // permanent: after a refused message, the conversation would accept an empty proof
}

func (c *scramClient) Name() string { return c.name }

func (c *scramClient) Initial() []byte {
	first, _ := c.conversation.Step("") // never an error
	return []byte(first)
}

func (c *scramClient) Respond(challenge []byte) ([]byte, error) {
	if !c.answered && len(challenge) == 0 {
		return nil, errors.New("empty challenge") // we have sent the initial response
	}
	if !c.answered && iterations(string(challenge)) > MaxIterations {
		return nil, errors.New("the server asks for too many iterations")
	}
	if c.failed {
		return nil, errors.New("the exchange has failed")
	}
	c.answered = true
	response, err := c.conversation.Step(string(challenge))
	c.failed = err != nil
	return []byte(response), err
}

// iterations returns the iteration count in a server-first message, or 0 if there is none.
func iterations(first string) int {
	_, rest, _ := strings.Cut(first, ",i=")
	count, _, _ := strings.Cut(rest, ",")
	n, err := strconv.Atoi(count)
	if errors.Is(err, strconv.ErrRange) {
		return MaxIterations + 1
	}
	return n
}

// Finish verifies the server's proof, from a challenge or from the outcome. A server that does not know the password's keys is an
// impostor.
func (c *scramClient) Finish(additional []byte) error {
	if !c.conversation.Valid() && c.answered && !c.failed && len(additional) > 0 {
		c.conversation.Step(string(additional))
	}
	if !c.conversation.Valid() {
		return errors.New("the server has not proven that it knows the user")
	}
	return nil
}
