package router

import "strings"

// Small encoded values, as byte strings.
func sym(s string) string { return "\xa3" + oneByte(len(s)) + s }

func str(s string) string { return "\xa1" + oneByte(len(s)) + s }

func oneByte(n int) string { return string([]byte{byte(n)}) }

func mapOf(parts ...string) string { return compound("\xc1", parts) }

func listOf(parts ...string) string { return compound("\xc0", parts) }

func compound(code string, parts []string) string {
	body := strings.Join(parts, "")
	return code + oneByte(len(body)+1) + oneByte(len(parts)) + body
}
