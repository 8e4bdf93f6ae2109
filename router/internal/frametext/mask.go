package frametext

import (
	"encoding/binary"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/base/safetext"
)

// MaskSecret returns the value of a map entry for the log, or safetext.Mask if its key is the name
// of a secret.
func MaskSecret(e amqp.MapEntry) any {
	name, _ := e.Key.(string)
	if symbol, ok := e.Key.(amqp.Symbol); ok {
		name = string(symbol)
	}
	if safetext.IsSecretName(name) {
		return safetext.Mask
	}
	return e.Value
}

// MaskPasswords returns a payload with a mask in place of each value that follows the name of a
// secret, and of the password in a value that follows the name of a URL. Management requests carry
// such values, also on their way to other routers, and clients may read the log (CFG G12). The
// payload can be any fragment of a message, so it is scanned and not decoded.
func MaskPasswords(b []byte) []byte {
	var out []byte
	copied := 0
	for i := 0; i < len(b); i++ {
		name, start := nameAt(b, i)
		if name == "" || start >= len(b) || start < copied {
			continue
		}
		head, size := encodedSize(b[start:])
		end := min(start+head+size, len(b))
		value := string(b[min(start+head, end):end])
		shown := safetext.Mask
		switch {
		case value == "":
			continue
		case safetext.IsSecretName(name):
		case !safetext.IsURLName(name):
			continue
		case isText(b[start]) && len(value) == size: // the password of a truncated URL cannot be found
			shown = safetext.RedactURL(value)
		}
		if shown == value {
			continue
		}
		out = amqp.AppendString(append(out, b[copied:start]...), shown)
		copied = end
		if !strings.Contains(value, "assword") { // else name may have been a value such as "bypass", and this the next key
			i = end - 1
		}
	}
	return append(out, b[copied:]...)
}

// isText reports whether a constructor is that of a string or symbol.
func isText(code byte) bool { return code == 0xa1 || code == 0xa3 || code == 0xb1 || code == 0xb3 }

// nameAt returns the printable string or symbol that is encoded at b[i], and the offset of the
// value that follows it. It returns "" if there is none. It also recognizes the bare text
// "assword", the end of a name that may have started in the previous frame.
func nameAt(b []byte, i int) (name string, next int) {
	const tail = "assword" // recognized without its constructor, which may be in the previous frame
	if next = i + len(tail); next < len(b) && b[next] >= 0xa0 && string(b[i:next]) == tail {
		return tail, next
	}
	head, size := encodedSize(b[i:])
	if next = i + head + size; !isText(b[i]) || next > len(b) {
		return "", 0
	}
	name = string(b[i+head : next])
	if strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", 0 // these bytes only look like a string
	}
	return name, next
}

// encodedSize returns the length of the constructor and size field at the start of b, and of the
// data that follows them (AMQP 1.0 part 1 §1.2). The data may extend beyond b. A described value
// counts as the rest of b.
func encodedSize(b []byte) (head, size int) {
	switch category := b[0] >> 4; {
	case category == 0x4:
		return 1, 0
	case category >= 0x5 && category <= 0x9:
		return 1, 1 << (category - 0x5)
	case category >= 0xa && category%2 == 0 && len(b) >= 2:
		return 2, int(b[1])
	case category >= 0xa && category%2 == 1 && len(b) >= 5:
		return 5, int(min(binary.BigEndian.Uint32(b[1:]), uint32(len(b))))
	case category >= 0xa: // the size field is incomplete
		return len(b), 0
	}
	return 1, len(b) - 1
}
