package security

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
)

// A cipherSuite is a cipher suite of TLS 1.2 or earlier that Go supports, with its OpenSSL name.
type cipherSuite struct {
	id       uint16
	name     string
	bits     int    // the key length
	keywords string // the OpenSSL keywords that select it, besides ALL, HIGH and DEFAULT
}

// OpenSSL keywords for the components of a suite.
const (
	kxECDHE   = " ECDH ECDHE EECDH kECDHE kEECDH "
	kxRSA     = " RSA kRSA aRSA "
	auECDSA   = " ECDSA aECDSA "
	auRSA     = " aRSA "
	gcm128    = " AES AESGCM AES128 TLSv1.2 "
	gcm256    = " AES AESGCM AES256 TLSv1.2 "
	chacha    = " CHACHA20 TLSv1.2 "
	cbc128    = " AES AES128 "
	cbc256    = " AES AES256 "
	macSHA1   = " SHA SHA1 "
	macSHA256 = " SHA256 TLSv1.2 "
	sinceTLS1 = " TLSv1 TLSv1.0 "
	sinceSSL3 = " SSLv3 "
)

// cipherSuites are the suites that a cipher string can enable. RC4 and 3DES are never enabled.
var cipherSuites = []cipherSuite{
	{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, "ECDHE-ECDSA-AES256-GCM-SHA384", 256, kxECDHE + auECDSA + gcm256},
	{tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384", 256, kxECDHE + auRSA + gcm256},
	{tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-ECDSA-CHACHA20-POLY1305", 256, kxECDHE + auECDSA + chacha},
	{tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305", 256, kxECDHE + auRSA + chacha},
	{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, "ECDHE-ECDSA-AES128-GCM-SHA256", 128, kxECDHE + auECDSA + gcm128},
	{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256", 128, kxECDHE + auRSA + gcm128},
	{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256, "ECDHE-ECDSA-AES128-SHA256", 128, kxECDHE + auECDSA + cbc128 + macSHA256},
	{tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256, "ECDHE-RSA-AES128-SHA256", 128, kxECDHE + auRSA + cbc128 + macSHA256},
	{tls.TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA, "ECDHE-ECDSA-AES256-SHA", 256, kxECDHE + auECDSA + cbc256 + macSHA1 + sinceTLS1},
	{tls.TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA, "ECDHE-RSA-AES256-SHA", 256, kxECDHE + auRSA + cbc256 + macSHA1 + sinceTLS1},
	{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, "ECDHE-ECDSA-AES128-SHA", 128, kxECDHE + auECDSA + cbc128 + macSHA1 + sinceTLS1},
	{tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, "ECDHE-RSA-AES128-SHA", 128, kxECDHE + auRSA + cbc128 + macSHA1 + sinceTLS1},
	{tls.TLS_RSA_WITH_AES_256_GCM_SHA384, "AES256-GCM-SHA384", 256, kxRSA + gcm256},
	{tls.TLS_RSA_WITH_AES_128_GCM_SHA256, "AES128-GCM-SHA256", 128, kxRSA + gcm128},
	{tls.TLS_RSA_WITH_AES_128_CBC_SHA256, "AES128-SHA256", 128, kxRSA + cbc128 + macSHA256},
	{tls.TLS_RSA_WITH_AES_256_CBC_SHA, "AES256-SHA", 256, kxRSA + cbc256 + macSHA1 + sinceSSL3},
	{tls.TLS_RSA_WITH_AES_128_CBC_SHA, "AES128-SHA", 128, kxRSA + cbc128 + macSHA1 + sinceSSL3},
}

// unsupportedKeywords are valid OpenSSL keywords for algorithms that Go lacks or that the router does not allow.
var unsupportedKeywords = strings.Fields(`COMPLEMENTOFALL COMPLEMENTOFDEFAULT MEDIUM LOW EXP EXPORT EXPORT40 EXPORT56 FIPS
	aNULL eNULL NULL DH DHE EDH kDH kDHE kEDH kDHr kDHd aDH ADH AECDH kECDH kECDHr kECDHe aECDH DSS aDSS
	AESCCM AESCCM8 CAMELLIA CAMELLIA128 CAMELLIA256 ARIA ARIA128 ARIA256 ARIAGCM SEED IDEA 3DES DES RC4 RC2 MD5 SHA384
	PSK kPSK aPSK kECDHEPSK kDHEPSK kRSAPSK SRP kSRP aSRP KRB5 kKRB5 aKRB5 GOST aGOST aGOST01 aGOST12 kGOST kGOST18 GOST94 GOST89MAC CBC`)

// matches reports whether a keyword of a cipher string selects the suite.
func (s *cipherSuite) matches(word string) bool {
	return word == s.name || word == "ALL" || word == "HIGH" || strings.Contains(s.keywords, " "+word+" ")
}

func isKnownKeyword(word string) bool {
	return slices.Contains(unsupportedKeywords, word) ||
		(strings.Contains(word, "-") && strings.ToUpper(word) == word) || // the name of a suite, supported or not
		slices.ContainsFunc(cipherSuites, func(s cipherSuite) bool { return s.matches(word) })
}

// parseCiphers returns the suites of TLS 1.2 and earlier that an OpenSSL cipher string allows. The string's order is ignored,
// because Go has its own (CFG S11). unknown lists the invalid keywords, which OpenSSL ignores too.
func parseCiphers(text string) (allowed []uint16, unknown []string, err error) {
	on, killed := make([]bool, len(cipherSuites)), make([]bool, len(cipherSuites))
	some := false
	items := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(":,; \t", r) })
	for i, item := range items {
		if item == "@STRENGTH" || strings.HasPrefix(item, "@SECLEVEL=") {
			continue // Go chooses the order and the minimum strength itself
		}
		operator := byte(0)
		if strings.IndexByte("!-+", item[0]) >= 0 {
			operator, item = item[0], item[1:]
		}
		if item == "DEFAULT" && i == 0 {
			item = "ALL"
		}
		words := strings.Split(item, "+")
		if j := slices.IndexFunc(words, func(w string) bool { return !isKnownKeyword(w) }); j >= 0 {
			unknown = append(unknown, words[j])
			continue
		}
		some = some || operator == 0
		for j := range cipherSuites {
			if slices.ContainsFunc(words, func(w string) bool { return !cipherSuites[j].matches(w) }) {
				continue
			}
			switch operator {
			case '!':
				killed[j] = true
			case '-':
				on[j] = false
			case 0:
				on[j] = true
			}
		}
	}
	for j, s := range cipherSuites {
		if on[j] && !killed[j] {
			allowed = append(allowed, s.id)
		}
	}
	if !some {
		return nil, unknown, fmt.Errorf("cannot set ciphers: %.200q selects no cipher", text)
	}
	return allowed, unknown, nil
}

// CipherName returns OpenSSL's name for a cipher suite, and its key length in bits (CFG S12).
func CipherName(id uint16) (name string, bits int) {
	if i := slices.IndexFunc(cipherSuites, func(s cipherSuite) bool { return s.id == id }); i >= 0 {
		return cipherSuites[i].name, cipherSuites[i].bits
	}
	bits = 256
	if id == tls.TLS_AES_128_GCM_SHA256 {
		bits = 128
	}
	return tls.CipherSuiteName(id), bits
}
