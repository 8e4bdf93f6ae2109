package amqp

// Outcomes of a SASL exchange (AMQP 1.0 part 5 §5.3.3.6).
const (
	SASLCodeOK      uint8 = 0 // authenticated
	SASLCodeAuth    uint8 = 1 // the credentials are wrong
	saslCodeSys     uint8 = 2 // the system failed
	saslCodeSysPerm uint8 = 3 // permanent system error
	SASLCodeSysTemp uint8 = 4 // transient system error
)

// DecodeSASL decodes the body of a SASL frame and returns the length of the
// performative in it. Errors are as those of DecodePerformative.
func DecodeSASL(body []byte) (p Performative, n int, err error) {
	code, n := descriptor(body)
	if n < 0 {
		return nil, 0, withTypeName("frame body", skipError(n))
	}
	switch code {
	case codeSASLMechanisms:
		return decodeInto(&SASLMechanisms{}, body)
	case codeSASLInit:
		return decodeInto(&SASLInit{}, body)
	case codeSASLChallenge:
		return decodeInto(&SASLChallenge{}, body)
	case codeSASLResponse:
		return decodeInto(&SASLResponse{}, body)
	case codeSASLOutcome:
		return decodeInto(&SASLOutcome{}, body)
	}
	return nil, 0, unknownDescriptor(code)
}

// SASLMechanisms offers mechanisms (AMQP 1.0 part 5 §5.3.3.1).
type SASLMechanisms struct{ Mechanisms []Symbol }

// Append appends m as a described list, the mechanisms always as an array.
func (m *SASLMechanisms) Append(b []byte) []byte {
	c := beginComposite(b, codeSASLMechanisms)
	c.b = AppendValue(c.b, m.Mechanisms)
	c.wrote()
	return c.done()
}

// Decode sets m to the mechanisms at the start of body, which may be a single
// symbol, and returns their length.
func (m *SASLMechanisms) Decode(body []byte) (n int, err error) {
	f, n, err := readComposite(body, codeSASLMechanisms, "sasl-mechanisms", 1)
	if err != nil {
		return 0, err
	}
	*m = SASLMechanisms{Mechanisms: requiredField(&f, "sasl-server-mechanisms", func(v Raw) ([]Symbol, bool) {
		s := v.Symbols()
		return s, s != nil
	})}
	return n, f.done()
}

// SASLInit chooses a mechanism (AMQP 1.0 part 5 §5.3.3.2).
type SASLInit struct {
	Mechanism       Symbol
	InitialResponse Opt[[]byte]
	Hostname        Opt[string]
}

// Append appends i as a described list.
func (i *SASLInit) Append(b []byte) []byte {
	c := beginComposite(b, codeSASLInit)
	c.mandatorySymbol(i.Mechanism)
	if i.InitialResponse.Set {
		c.mandatoryBinary(i.InitialResponse.V)
	} else {
		c.null()
	}
	c.str(i.Hostname)
	return c.done()
}

// Decode sets i to the init at the start of body and returns its length.
func (i *SASLInit) Decode(body []byte) (n int, err error) {
	f, n, err := readComposite(body, codeSASLInit, "sasl-init", 3)
	if err != nil {
		return 0, err
	}
	*i = SASLInit{
		Mechanism:       requiredField(&f, "mechanism", rawSymbol),
		InitialResponse: optionalField(&f, "initial-response", rawBinary),
		Hostname:        optionalField(&f, "hostname", rawString),
	}
	return n, f.done()
}

// SASLChallenge carries a challenge (AMQP 1.0 part 5 §5.3.3.3).
type SASLChallenge struct{ Challenge []byte }

// Append appends c as a described list.
func (c *SASLChallenge) Append(b []byte) []byte {
	w := beginComposite(b, codeSASLChallenge)
	w.mandatoryBinary(c.Challenge)
	return w.done()
}

// Decode sets c to the challenge at the start of body and returns its length.
func (c *SASLChallenge) Decode(body []byte) (n int, err error) {
	f, n, err := readComposite(body, codeSASLChallenge, "sasl-challenge", 1)
	if err != nil {
		return 0, err
	}
	*c = SASLChallenge{Challenge: requiredField(&f, "challenge", rawBinary)}
	return n, f.done()
}

// SASLResponse carries the answer to a challenge (AMQP 1.0 part 5 §5.3.3.4).
type SASLResponse struct{ Response []byte }

// Append appends r as a described list.
func (r *SASLResponse) Append(b []byte) []byte {
	c := beginComposite(b, codeSASLResponse)
	c.mandatoryBinary(r.Response)
	return c.done()
}

// Decode sets r to the response at the start of body and returns its length.
func (r *SASLResponse) Decode(body []byte) (n int, err error) {
	f, n, err := readComposite(body, codeSASLResponse, "sasl-response", 1)
	if err != nil {
		return 0, err
	}
	*r = SASLResponse{Response: requiredField(&f, "response", rawBinary)}
	return n, f.done()
}

// SASLOutcome ends the exchange (AMQP 1.0 part 5 §5.3.3.5).
type SASLOutcome struct {
	Code           uint8
	AdditionalData []byte // nil is absent
}

// Append appends o as a described list.
func (o *SASLOutcome) Append(b []byte) []byte {
	c := beginComposite(b, codeSASLOutcome)
	c.ubyte(Some(o.Code))
	c.binary(o.AdditionalData)
	return c.done()
}

// Decode sets o to the outcome at the start of body and returns its length.
func (o *SASLOutcome) Decode(body []byte) (n int, err error) {
	f, n, err := readComposite(body, codeSASLOutcome, "sasl-outcome", 2)
	if err != nil {
		return 0, err
	}
	*o = SASLOutcome{
		Code:           requiredField(&f, "code", rawUbyte),
		AdditionalData: optionalField(&f, "additional-data", rawBinary).V,
	}
	return n, f.done()
}
