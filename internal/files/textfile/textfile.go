// Package textfile decodes text as editors and shells save it: UTF-8 with or without a byte order mark, or UTF-16, with the line
// ends of Unix, Windows or the classic Mac OS. Configuration, users, passwords, PEM files and standard input all pass through it.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// An Error reports text in an encoding that cannot be read. It never quotes the text, which may be a secret.
type Error struct {
	Line  int
	Cause string
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %s", e.Line, e.Advice()) }

// Advice returns the cause and the remedy, without the line.
func (e *Error) Advice() string { return e.Cause + "; save it as UTF-8" }

const utf8Mark = "\uFEFF"

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Decode returns the text without its byte order mark and with "\n" as the line end. Text that is not UTF-16 keeps its other
// bytes, valid UTF-8 or not, because a password is compared byte for byte. The error is an *Error.
func Decode(data []byte) (string, error) {
	if bytes.HasPrefix(data, []byte("\xff\xfe\x00\x00")) || bytes.HasPrefix(data, []byte("\x00\x00\xfe\xff")) {
		return "", &Error{1, "the text is in UTF-32"}
	}
	text := string(data)
	if order := utf16Order(data); order != nil {
		var err error
		if text, err = decodeUTF16(data, order); err != nil {
			return "", err
		}
	}
	return lineEnds.Replace(strings.TrimPrefix(text, utf8Mark)), nil
}

// DecodeUnicode is like Decode, but refuses bytes that are not valid UTF-8: their character set could only be guessed.
func DecodeUnicode(data []byte) (string, error) {
	text, err := Decode(data)
	if err != nil || utf8.ValidString(text) {
		return text, err
	}
	n := 1
	for line := range strings.Lines(text) {
		if !utf8.ValidString(line) {
			break
		}
		n++
	}
	return "", InvalidUTF8(n)
}

// InvalidUTF8 returns the error for a line that is not valid UTF-8.
func InvalidUTF8(line int) *Error {
	return &Error{line, "invalid UTF-8: the text is probably in Latin-1 or a Windows code page"}
}

// utf16Order returns the byte order if data starts like UTF-16, and otherwise nil. Without a byte order mark, the sign of UTF-16
// is a zero byte beside an ASCII character.
func utf16Order(data []byte) binary.ByteOrder {
	if len(data) < 2 {
		return nil
	}
	isASCII := func(c byte) bool { return c != 0 && c < utf8.RuneSelf }
	switch a, b := data[0], data[1]; {
	case a == 0xff && b == 0xfe, isASCII(a) && b == 0:
		return binary.LittleEndian
	case a == 0xfe && b == 0xff, a == 0 && isASCII(b):
		return binary.BigEndian
	}
	return nil
}

func decodeUTF16(data []byte, order binary.ByteOrder) (string, error) {
	text := make([]byte, 0, len(data)/2)
	for len(data) >= 2 {
		r, size := rune(order.Uint16(data)), 2
		if utf16.IsSurrogate(r) {
			if len(data) < 4 {
				break
			}
			if r, size = utf16.DecodeRune(r, rune(order.Uint16(data[2:]))), 4; r == utf8.RuneError {
				break
			}
		}
		text, data = utf8.AppendRune(text, r), data[size:]
	}
	if len(data) > 0 {
		return "", &Error{1 + bytes.Count(text, []byte("\n")), "invalid UTF-16: the text is truncated or mixes encodings"}
	}
	return string(text), nil
}

// ReadAll reads r to its end, which must come within limit bytes.
func ReadAll(r io.Reader, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err == nil && len(data) > limit {
		return nil, fmt.Errorf("the input is larger than the limit of %d bytes", limit)
	}
	return data, err
}

// Lines yields the lines of r as Decode reads them, without their ends, and stops after an error. It does not wait for the end of
// a pipe, unless the text is UTF-16. limit bounds the bytes that it holds at a time.
func Lines(r io.Reader, limit int) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		in := bufio.NewReader(r)
		if start, _ := in.Peek(2); utf16Order(start) != nil || string(start) == "\x00\x00" {
			data, err := ReadAll(in, limit)
			var text string
			if err == nil {
				text, err = Decode(data)
			}
			if err != nil {
				yield("", err)
				return
			}
			in = bufio.NewReader(strings.NewReader(text))
		}
		var line []byte
		first, afterCR := true, false
		emit := func() bool {
			if first {
				line, first = bytes.TrimPrefix(line, []byte(utf8Mark)), false
			}
			return yield(string(line), nil)
		}
		for {
			c, err := in.ReadByte()
			switch {
			case err == io.EOF:
				if len(line) > 0 {
					emit()
				}
				return
			case err != nil:
				yield("", err)
				return
			case c == '\n' && afterCR:
			case c == '\n', c == '\r':
				if !emit() {
					return
				}
				line = line[:0]
			case len(line) == limit:
				yield("", fmt.Errorf("a line is longer than the limit of %d bytes", limit))
				return
			default:
				line = append(line, c)
			}
			afterCR = c == '\r'
		}
	}
}
