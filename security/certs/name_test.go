package certs

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
)

// subject encodes attributes, each "oid=value", as a name. One that starts with + joins the one before.
func subject(t testing.TB, attributes ...string) []byte {
	t.Helper()
	var name rdnSequence
	for _, text := range attributes {
		text, joins := strings.CutPrefix(text, "+")
		oid, value, _ := strings.Cut(text, "=")
		a := attribute{Value: asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(value)}}
		for part := range strings.SplitSeq(oid, ".") {
			n := 0
			for _, digit := range part {
				n = 10*n + int(digit-'0')
			}
			a.Type = append(a.Type, n)
		}
		if joins {
			name[len(name)-1] = append(name[len(name)-1], a)
		} else {
			name = append(name, relativeNameSET{a})
		}
	}
	raw, err := asn1.Marshal(name)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// The table of SEC 3.3.
func TestDistinguishedName(t *testing.T) {
	for _, tt := range []struct {
		subject []string
		want    string
	}{
		{[]string{"2.5.4.6=DE", "2.5.4.10=Exämple, Inc.", "2.5.4.11=A", "1.2.840.113549.1.9.1=a@b.c", "2.5.4.5=12",
			"0.9.2342.19200300.100.1.25=x", "0.9.2342.19200300.100.1.1=u1", "2.5.4.4=Sur", "2.5.4.42=Giv", "2.5.4.12=T",
			"2.5.4.9=Main", "2.5.4.17=1"},
			`postalCode=1,street=Main,title=T,GN=Giv,SN=Sur,UID=u1,DC=x,serialNumber=12,emailAddress=a@b.c,OU=A,O=Ex\C3\A4mple\, Inc.,C=DE`},
		{[]string{`2.5.4.3=a=b;c"d<e>f\g`}, `CN=a=b\;c\"d\<e\>f\\g`},
		{[]string{"2.5.4.3= lead trail "}, `CN=\ lead trail\ `},
		{[]string{"2.5.4.6=DE", "2.5.4.10=A+B", "2.5.4.3=#al ice", "1.2.3.4=zz"}, `1.2.3.4=#0C027A7A,CN=\#al ice,O=A\+B,C=DE`},
		{[]string{"2.5.4.3=a", "+0.9.2342.19200300.100.1.1=b"}, "UID=b+CN=a"},
		{[]string{"2.5.4.3= "}, `CN=\ `},
		{[]string{"2.5.4.3=a\nb"}, `CN=a\0Ab`},
		{nil, ""},
	} {
		if got := DistinguishedName(subject(t, tt.subject...)); got != tt.want {
			t.Errorf("%q:\n got %s\nwant %s", tt.subject, got, tt.want)
		}
	}
}

// Subjects are formatted as by OpenSSL, if it is installed.
func TestDistinguishedNameIsOpenSSLs(t *testing.T) {
	testsize.Long(t) // the openssl of macOS is LibreSSL
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip(err)
	}
	for _, text := range []string{
		`/C=DE/ST=NC/L=Raleigh/O=Example/OU=Dev/CN=alice`,
		`/CN= a,b+c"d\\e<f>g;h#i=j /UID=#x/emailAddress=a@b/description=Grün ☃/businessCategory=x/role=r`,
		`/DC=org/DC=example/CN=one+UID=two+SN=three`,
	} {
		file := filepath.Join(t.TempDir(), "c.pem")
		out, err := exec.Command("openssl", "req", "-x509", "-utf8", "-multivalue-rdn", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
			"-nodes", "-keyout", os.DevNull, "-subj", text, "-out", file).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		want, err := exec.Command("openssl", "x509", "-in", file, "-noout", "-subject", "-nameopt", "RFC2253").Output()
		if err != nil {
			t.Fatal(err)
		}
		data, _ := os.ReadFile(file)
		block, _ := pem.Decode(data)
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		if got := "subject=" + DistinguishedName(c.RawSubject); got != strings.TrimSpace(string(want)) {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}

// CFG S14, S15, SEC 3.4.
func TestUser(t *testing.T) {
	c := &x509.Certificate{Raw: []byte("der"), RawSubject: subject(t, "2.5.4.6=US", "2.5.4.8=NC", "2.5.4.10=Ex, Inc.", "2.5.4.3=first", "2.5.4.3=second")}
	for _, tt := range []struct {
		format  UIDFormat
		want    string
		unknown rune
	}{
		{"n", "first", 0},
		{"cson", "US;NC;Ex, Inc.;first", 0},
		{"ulc", "US", 0},
		{"ul", "", 0},
		{"nx", "", 'x'},
		{"", "", 0},
	} {
		if got, unknown := tt.format.User(c); got != tt.want || unknown != tt.unknown {
			t.Errorf("%q: %q, %q, want %q, %q", tt.format, got, unknown, tt.want, tt.unknown)
		}
	}
	if got, _ := UIDFormat("1c25").User(c); len(got) != 40+1+2+1+64+1+128 {
		t.Errorf("digests are %s", got)
	}
}

// No subject causes a panic, and none can be crafted to read as a subject with more attributes.
func FuzzDistinguishedName(f *testing.F) {
	f.Add(subject(f, "2.5.4.3=alice", "+0.9.2342.19200300.100.1.1=b", "1.2.3.4=zz"))
	f.Add(subject(f, `2.5.4.3= a,b+c"d\e<f>;`, "2.5.4.6=#DE "))
	f.Add([]byte{0x30, 0x0b, 0x31, 0x09, 0x30, 0x07, 0x06, 0x03, 0x55, 0x04, 0x03, 0x1e, 0x00})
	f.Fuzz(func(t *testing.T, raw []byte) {
		parts := 0
		for _, set := range parseName(raw) {
			parts += len(set)
		}
		text := DistinguishedName(raw)
		seen := 0
		for i := 0; i < len(text); i++ {
			switch text[i] {
			case '\\':
				i++
			case ',', '+':
				seen++
			}
			if text[i] < ' ' || text[i] > '~' {
				t.Fatalf("%q is not printable", text)
			}
		}
		if parts > 0 && seen != parts-1 || parts == 0 && text != "" {
			t.Fatalf("%q reads as %d parts of %d", text, seen+1, parts)
		}
	})
}
