// Package proof implements the SASL mechanisms by which a client proves that it knows a password without sending it: SCRAM (RFC
// 5802, RFC 7677) and DIGEST-MD5 (RFC 2831), for either end.
//
// A server needs the cleartext password for DIGEST-MD5. For SCRAM it needs only Keys, which do not reveal the password. It looks up
// users through Accounts.
package proof

// Accounts is the server's user database. For an unknown user, Find must take the usual time and return a secret that no client can
// prove, so that the exchange does not reveal which users exist. An error ends the exchange at once, and its text is logged.
type Accounts[Secret any] struct {
	// Find returns the secret of a user.
	Find func(user string) (Secret, error)

	// Former, if not nil, is called when a SCRAM proof does not match the result of Find. It may return
	// the secret of the user's former password, which must have the same salt and iteration count.
	Former func() (_ Secret, ok bool)

	// Wrong is called when a client that claims to be user fails the proof. It returns the error to log.
	Wrong func(user string) error
}
