package certs

import (
	"cmp"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"
)

// The ASN.1 structure of an X.501 name, with each value in its original encoding.
type (
	attribute struct {
		Type  asn1.ObjectIdentifier
		Value asn1.RawValue
	}
	relativeNameSET []attribute // encoding/asn1 treats a type whose name ends in SET as a set
	rdnSequence     []relativeNameSET
)

var (
	oidCommonName         = asn1.ObjectIdentifier{2, 5, 4, 3}
	oidCountry            = asn1.ObjectIdentifier{2, 5, 4, 6}
	oidLocality           = asn1.ObjectIdentifier{2, 5, 4, 7}
	oidProvince           = asn1.ObjectIdentifier{2, 5, 4, 8}
	oidOrganization       = asn1.ObjectIdentifier{2, 5, 4, 10}
	oidOrganizationalUnit = asn1.ObjectIdentifier{2, 5, 4, 11}
)

// shortNames maps the OIDs of subject attributes to OpenSSL's names.
var shortNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "serialNumber", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST",
	"2.5.4.9": "street", "2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "title", "2.5.4.13": "description",
	"2.5.4.15": "businessCategory", "2.5.4.17": "postalCode", "2.5.4.18": "postOfficeBox",
	"2.5.4.20": "telephoneNumber", "2.5.4.41": "name", "2.5.4.42": "GN", "2.5.4.43": "initials",
	"2.5.4.44": "generationQualifier", "2.5.4.45": "x500UniqueIdentifier", "2.5.4.46": "dnQualifier",
	"2.5.4.51": "houseIdentifier", "2.5.4.65": "pseudonym", "2.5.4.72": "role", "2.5.4.97": "organizationIdentifier",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.3": "mail", "0.9.2342.19200300.100.1.25": "DC",
	"0.9.2342.19200300.100.1.44": "uid",
	"1.2.840.113549.1.9.1":       "emailAddress", "1.2.840.113549.1.9.2": "unstructuredName",
	"1.2.840.113549.1.9.8":     "unstructuredAddress",
	"1.3.6.1.4.1.311.60.2.1.1": "jurisdictionL", "1.3.6.1.4.1.311.60.2.1.2": "jurisdictionST",
	"1.3.6.1.4.1.311.60.2.1.3": "jurisdictionC",
}

// DistinguishedName formats a subject in RFC 2253 form as OpenSSL does. Qpid Dispatch uses this as the user name of a client with a
// certificate (SEC 3.3). It returns "" for a malformed subject.
func DistinguishedName(rawSubject []byte) string {
	var text strings.Builder
	for _, set := range slices.Backward(parseName(rawSubject)) {
		separator := ","
		for _, a := range slices.Backward(set) {
			if text.Len() > 0 {
				text.WriteString(separator)
			}
			separator = "+"
			oid := a.Type.String()
			value, isText := decodeString(a.Value)
			if short := shortNames[oid]; short != "" && isText {
				text.WriteString(short + "=")
				writeEscaped(&text, value)
			} else {
				if short != "" {
					oid = short
				}
				fmt.Fprintf(&text, "%s=#%X", oid, a.Value.FullBytes)
			}
		}
	}
	return text.String()
}

// Shown returns a certificate's name for messages: its subject or, if that is empty, its alternative names.
func Shown(c *x509.Certificate) string {
	return cmp.Or(DistinguishedName(c.RawSubject), strings.Join(hostNames(c), ", "), "no name")
}

func parseName(raw []byte) rdnSequence {
	var name rdnSequence
	if rest, err := asn1.Unmarshal(raw, &name); err != nil || len(rest) > 0 {
		return nil
	}
	return name
}

// subjectValues returns the text values of one attribute type in a subject, in the certificate's order.
func subjectValues(rawSubject []byte, oid asn1.ObjectIdentifier) (texts []string) {
	for _, set := range parseName(rawSubject) {
		for _, a := range set {
			if text, ok := decodeString(a.Value); ok && a.Type.Equal(oid) {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// decodeString decodes the ASN.1 string types that occur in certificates.
func decodeString(v asn1.RawValue) (text string, ok bool) {
	if v.Class != asn1.ClassUniversal || v.IsCompound {
		return "", false
	}
	switch v.Tag {
	case asn1.TagUTF8String, asn1.TagPrintableString, asn1.TagIA5String, asn1.TagNumericString:
		return string(v.Bytes), true
	case asn1.TagT61String: // treated as Latin-1 by convention
		runes := make([]rune, len(v.Bytes))
		for i, b := range v.Bytes {
			runes[i] = rune(b)
		}
		return string(runes), true
	case asn1.TagBMPString:
		units := make([]uint16, len(v.Bytes)/2)
		for i := range units {
			units[i] = uint16(v.Bytes[2*i])<<8 | uint16(v.Bytes[2*i+1])
		}
		return string(utf16.Decode(units)), len(v.Bytes)%2 == 0
	}
	return "", false
}

// writeEscaped writes an attribute value with the escapes of RFC 2253, so that it cannot be mistaken for several attributes.
func writeEscaped(w *strings.Builder, value string) {
	for i := range len(value) {
		switch b := value[i]; {
		case b < ' ' || b > '~':
			fmt.Fprintf(w, `\%02X`, b)
		case strings.IndexByte(`,+"\<>;`, b) >= 0, i == 0 && (b == '#' || b == ' '), i == len(value)-1 && b == ' ':
			w.WriteByte('\\')
			fallthrough
		default:
			w.WriteByte(b)
		}
	}
}
