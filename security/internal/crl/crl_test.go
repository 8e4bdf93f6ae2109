package crl

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/security/certs/testca"
)

func toDER(list []byte) []byte {
	block, _ := pem.Decode(list)
	return block.Bytes
}

// SEC 2.9: only a newer list of the same CA ends a revocation.
func TestUpdate(t *testing.T) {
	now := time.Now()
	due := now.Add(time.Hour)
	ca, other, namesake := testca.New(t, "CA"), testca.New(t, "Other"), testca.New(t, "CA")
	peers := map[string]testca.Pair{"a": ca.For(t, "a"), "b": ca.For(t, "b"), "c": other.For(t, "c")}
	cas := []*x509.Certificate{ca.Cert, other.Cert}
	ours, theirs := ca.Revoke(t, 5, due, peers["a"]), other.Revoke(t, 1, due, peers["c"])
	both := slices.Concat(ours, theirs)
	flipped := toDER(ours)
	flipped[bytes.Index(flipped, peers["a"].Cert.SerialNumber.Bytes())+3] ^= 1
	renamed := *ca.Cert
	renamed.RawSubject = bytes.Replace(ca.Cert.RawSubject, []byte("\x13\x02CA"), []byte("\x0c\x02CA"), 1) // PrintableString to UTF8String
	retyped := testca.Pair{Cert: &renamed, Key: ca.Key}
	for _, tt := range []struct {
		name           string
		file           []byte
		revoked, fault string
	}{
		{"the same lists", both, "ac", ""},
		{"as DER", slices.Concat(toDER(ours), toDER(theirs)), "ac", ""},
		{"after a description", slices.Concat([]byte("Certificate Revocation List (CRL):\n"), both), "ac", ""},
		{"with byte order marks", slices.Concat([]byte("\uFEFF"), ours, []byte("\uFEFF"), theirs), "ac", ""},
		{"before a comment", slices.Concat(both, []byte("# renewed weekly\n")), "ac", ""},
		{"with another string type in the name", slices.Concat(retyped.Revoke(t, 6, due, peers["b"]), theirs), "bc", ""},
		{"a newer list", slices.Concat(ca.Revoke(t, 6, due, peers["b"]), theirs), "bc", ""},
		{"a newer list beside the former", slices.Concat(ca.Revoke(t, 6, due, peers["b"]), both), "bc", ""},
		{"an older list", slices.Concat(ca.Revoke(t, 4, due), theirs), "ac", "lacks the latest list of CN=CA"},
		{"past its next update", slices.Concat(ca.Revoke(t, 6, now.Add(-time.Hour), peers["a"], peers["b"]), theirs), "abc", "outdated since"},
		{"cut between two lists", ours, "ac", "lacks the latest list of CN=Other"},
		{"cut in a list", both[:len(both)-40], "ac", "damaged or incomplete"},
		{"cut in a header", both[:len(ours)+5], "ac", "damaged or incomplete"},
		{"cut DER", toDER(ours)[:50], "ac", "complete DER"},
		{"empty", nil, "ac", "empty"},
		{"a damaged serial number", flipped, "ac", "has signed it"},
		{"another CA of that name", namesake.Revoke(t, 9, due), "ac", "has signed it"},
		{"a certificate", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Cert.Raw}), "ac", "instead of X509 CRL"},
		{"a certificate as DER", ca.Cert.Raw, "ac", "not a revocation list"},
		{"not of version 2", ca.Cert.Raw, "ac", "): set crlnumber in the OpenSSL configuration"},
	} {
		first, err := Set{}.Update(both, cas)
		if err != nil {
			t.Fatal(err)
		}
		s, err := first.Update(tt.file, cas)
		revoked, fault := "", strings.Join(s.Outdated(now), "; ")
		if err != nil {
			fault = err.Error()
		}
		for _, name := range []string{"a", "b", "c"} {
			if s.Revoked([]*x509.Certificate{peers[name].Cert}) != nil {
				revoked += name
			}
		}
		if revoked != tt.revoked || !strings.Contains(fault, tt.fault) || (fault == "") != (tt.fault == "") {
			t.Errorf("%s: revoked %q with the fault %q, want %q with %q", tt.name, revoked, fault, tt.revoked, tt.fault)
		}
	}
}

// SEC 2.9: after a CA's numbering was reset, both the former and the new list apply, in whichever order they are read.
func TestNumberIsReset(t *testing.T) {
	ca, due := testca.New(t, "CA"), time.Now().Add(time.Hour)
	a, b := ca.For(t, "a"), ca.For(t, "b")
	former, reset := ca.Revoke(t, 50, due, a), ca.Revoke(t, 1, due.Add(time.Minute), b)
	s, _ := Set{}.Update(former, []*x509.Certificate{ca.Cert})
	for i, file := range [][]byte{reset, reset, former} {
		s, _ = s.Update(file, s.cas)
		if s.Revoked([]*x509.Certificate{a.Cert}) == nil || s.Revoked([]*x509.Certificate{b.Cert}) == nil {
			t.Errorf("file %d admits a revoked peer", i)
		}
		if got := s.Outdated(time.Now()); len(got) != 1 || !strings.Contains(got[0], "number 50 of") || !strings.Contains(got[0], "number 1 of") {
			t.Errorf("file %d has the faults %q, want one with both numbers", i, got)
		}
	}
}

func TestRevokedCARevokesItsPeers(t *testing.T) {
	root := testca.New(t, "Root")
	middle := root.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "Middle"}, IsCA: true, BasicConstraintsValid: true})
	leaf := middle.For(t, "leaf")
	for name, tt := range map[string]struct{ cas, presented []*x509.Certificate }{
		"presented":     {[]*x509.Certificate{root.Cert}, []*x509.Certificate{leaf.Cert, middle.Cert}},
		"in caCertFile": {[]*x509.Certificate{root.Cert, middle.Cert}, []*x509.Certificate{leaf.Cert}},
	} {
		s, err := Set{}.Update(root.Revoke(t, 1, time.Now(), middle), tt.cas)
		if got := s.Revoked(tt.presented); err != nil || got != middle.Cert {
			t.Errorf("%s: error %v, revoked %t, want the intermediate CA", name, err, got != nil)
		}
	}
}

// SEC 2.9: the CAs above a certificate are those whose keys have signed it.
func TestRevokedCASparesItsSuccessor(t *testing.T) {
	root := testca.New(t, "Root")
	template := x509.Certificate{Subject: pkix.Name{CommonName: "Middle"}, IsCA: true, BasicConstraintsValid: true}
	former, successor := root.Issue(t, template), root.Issue(t, template)
	s, err := Set{}.Update(root.Revoke(t, 1, time.Now(), former), []*x509.Certificate{root.Cert, former.Cert, successor.Cert})
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		presented []*x509.Certificate
		want      *x509.Certificate
	}{
		"the former CA's peer":                 {[]*x509.Certificate{former.For(t, "p").Cert}, former.Cert},
		"the former CA's peer with a false CA": {[]*x509.Certificate{former.For(t, "p").Cert, successor.Cert}, former.Cert},
		"the successor's peer":                 {[]*x509.Certificate{successor.For(t, "p").Cert}, nil},
		"the successor's peer with its own CA": {[]*x509.Certificate{successor.For(t, "p").Cert, successor.Cert}, nil},
	} {
		if got := s.Revoked(tt.presented); got != tt.want {
			t.Errorf("%s: revoked %t, want %t", name, got != nil, tt.want != nil)
		}
	}
}

// SEC 2.9: the list of a removed CA applies only to the certificates that its key has signed.
func TestListOfRemovedCA(t *testing.T) {
	removed, namesake := testca.New(t, "CA"), testca.New(t, "CA")
	old, renewed := removed.For(t, "old"), namesake.For(t, "new")
	s, _ := Set{}.Update(removed.Revoke(t, 1, time.Now(), old, renewed), []*x509.Certificate{removed.Cert, namesake.Cert})
	if s.Revoked([]*x509.Certificate{renewed.Cert}) == nil {
		t.Error("a CA in caCertFile cannot revoke a certificate of its other key")
	}
	s, err := s.Update(namesake.Revoke(t, 1, time.Now()), []*x509.Certificate{namesake.Cert})
	if err != nil || s.Revoked([]*x509.Certificate{old.Cert}) == nil || s.Revoked([]*x509.Certificate{renewed.Cert}) != nil {
		t.Errorf("error %v, or not only the removed CA's certificate is revoked", err)
	}
}

func FuzzUpdate(f *testing.F) {
	ca := testca.New(f, "CA")
	peer, cas := ca.For(f, "peer"), []*x509.Certificate{ca.Cert}
	list := ca.Revoke(f, 1, time.Now(), peer)
	first, _ := Set{}.Update(list, cas)
	f.Add(list)
	f.Add(toDER(list))
	f.Fuzz(func(t *testing.T, file []byte) {
		if s, _ := first.Update(file, cas); s.Revoked([]*x509.Certificate{peer.Cert}) == nil {
			t.Errorf("%q admits a revoked peer", file)
		}
	})
}
