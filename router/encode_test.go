package router

import "strings"

// Small encoded values, as strings of octets.
func sym(s string) string { return "\xa3" + octet(len(s)) + s }

func str(s string) string { return "\xa1" + octet(len(s)) + s }

func octet(n int) string { return string([]byte{byte(n)}) }

func mapOf(parts ...string) string { return compound("\xc1", parts) }

func listOf(parts ...string) string { return compound("\xc0", parts) }

func compound(code string, parts []string) string {
	body := strings.Join(parts, "")
	return code + octet(len(body)+1) + octet(len(parts)) + body
}
