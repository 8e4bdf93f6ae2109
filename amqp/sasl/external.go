package sasl

import (
	"errors"
	"slices"
)

// External is the name of the mechanism of RFC 4422 appendix A, which identifies a client by its certificate.
const External = "EXTERNAL"

// OfferExternal returns a placeholder for EXTERNAL in a listener's offer. Offer.To completes it for each client.
func OfferExternal() Choice {
	return Choice{Name: External, New: func() Mechanism { return external("") }}
}

// To returns the offer for one client. user is the name from its certificate. If that is "", EXTERNAL is not offered (CFG M4).
func (o Offer) To(user string) Offer {
	i := slices.IndexFunc(o, func(c Choice) bool { return c.Name == External })
	if i < 0 {
		return o
	}
	o = slices.Clone(o)
	if user == "" {
		return slices.Delete(o, i, i+1)
	}
	o[i].New = func() Mechanism { return external(user) }
	return o
}

type external string

// Step takes any authorization identity or none: the certificate alone counts (CFG M8).
func (e external) Step([]byte) ([]byte, bool, error) {
	if e == "" {
		return nil, false, errors.New("no client certificate")
	}
	return nil, true, nil
}

func (e external) User() string { return string(e) }

// ExternalClient is the client's half of EXTERNAL.
func ExternalClient() ClientMechanism { return externalClient{} }

type externalClient struct{ noServerProof }

func (externalClient) Name() string    { return External }
func (externalClient) Initial() []byte { return []byte{} }
func (externalClient) Respond([]byte) ([]byte, error) {
	return nil, errors.New("challenge in EXTERNAL")
}
