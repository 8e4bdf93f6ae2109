package shared

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"qdrouter/config"
	"qdrouter/internal/files/format"
)

// A follower's copy has one line of header, followed by the text as the source has read it. A text without a
// version section has format 2, in which a line with its retirements in JSON precedes the text.
const (
	versionedCopy = 1
	numberedCopy  = 2
	copyHeader    = "# qdrouter shared configuration, format %d serial %d digest %s name %q"

	// MaxCopySize bounds the size of a copy.
	MaxCopySize = maxReplySize
)

// EncodeCopy returns the content of the file in which a follower keeps t.
func EncodeCopy(t *config.SharedText) []byte {
	if t.HasVersion() {
		return append(fmt.Appendf(nil, copyHeader+"\n", versionedCopy, t.Serial, t.Digest, t.Name), t.Data...)
	}
	retired, _ := json.Marshal(t.Retired) // strings only
	return append(fmt.Appendf(nil, copyHeader+"\n%s\n", numberedCopy, t.Serial, t.Digest, t.Name, retired), t.Data...)
}

// DecodeCopy is the inverse of [EncodeCopy]. For the copy of a later release, the error matches
// [format.ErrNewer].
func DecodeCopy(content []byte) (*config.SharedText, error) {
	header, data, _ := bytes.Cut(content, []byte("\n"))
	var version uint64
	var v Version
	var name string
	_, err := fmt.Sscanf(string(header), copyHeader, &version, &v.Serial, &v.Digest, &name)
	if newer := format.Check("it", version, numberedCopy); newer != nil {
		return nil, newer
	}
	if err != nil {
		return nil, errors.New("its first line is damaged")
	}
	var retired []config.Retirement
	if version == numberedCopy {
		if header, data, _ = bytes.Cut(data, []byte("\n")); json.Unmarshal(header, &retired) != nil {
			return nil, errors.New("its second line is damaged")
		}
	}
	return parse(name, data, v, retired)
}
