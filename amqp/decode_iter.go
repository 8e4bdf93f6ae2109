package amqp

import "encoding/binary"

// MapIter iterates over the entries of an encoded map without allocation.
type MapIter struct {
	rest []byte
	left int // keys and values still to come
	err  error
}

// IterMap returns an iterator over the map v; an absent or null v has no
// entries. It is an error if v is not a map. Only Next looks at the entries.
func IterMap(v Raw) (MapIter, error) {
	if v.IsNull() {
		return MapIter{}, nil
	}
	if v[0] != codeMap8 && v[0] != codeMap32 {
		return MapIter{}, decodeErrorf("not a map")
	}
	count, body, ok := compoundHeader(v)
	if !ok || count%2 != 0 {
		return MapIter{}, decodeErrorf("malformed map")
	}
	return MapIter{rest: body, left: count}, nil
}

// Next returns the next entry, sharing memory with the map. ok is false at the end or on a malformed entry; see Err.
func (it *MapIter) Next() (key, value Raw, ok bool) {
	if it.left < 2 {
		return nil, nil, false
	}
	k := skip(it.rest, MaxDepth)
	if k < 0 {
		return nil, nil, it.fail(k)
	}
	v := skip(it.rest[k:], MaxDepth)
	if v < 0 {
		return nil, nil, it.fail(v)
	}
	key, value = Raw(it.rest[:k:k]), Raw(it.rest[k:k+v:k+v])
	it.rest = it.rest[k+v:]
	it.left -= 2
	return key, value, true
}

func (it *MapIter) fail(failure int) bool {
	it.err = skipError(failure)
	it.left = 0
	return false
}

// Len returns how many entries are still to come.
func (it *MapIter) Len() int { return it.left / 2 }

// Err returns why Next ended early. It is always nil for a map that a decoder
// of this package handed out.
func (it *MapIter) Err() error { return it.err }

// ListIter iterates over the items of an encoded list without allocation.
type ListIter struct {
	rest []byte
	left int // items still to come
	err  error
}

// IterList returns an iterator over the list v; an absent or null v has no
// items. It is an error if v is not a list. Only Next looks at the items.
func IterList(v Raw) (ListIter, error) {
	if v.IsNull() || v[0] == codeList0 {
		return ListIter{}, nil
	}
	if v[0] != codeList8 && v[0] != codeList32 {
		return ListIter{}, decodeErrorf("not a list")
	}
	count, body, ok := compoundHeader(v)
	if !ok {
		return ListIter{}, decodeErrorf("malformed list")
	}
	return ListIter{rest: body, left: count}, nil
}

// Next returns the next item, sharing memory with the list. ok is false at the end or on a malformed item; see Err.
func (it *ListIter) Next() (item Raw, ok bool) {
	if it.left == 0 {
		return nil, false
	}
	n := skip(it.rest, MaxDepth)
	if n < 0 {
		it.err = skipError(n)
		it.left = 0
		return nil, false
	}
	item = Raw(it.rest[:n:n])
	it.rest = it.rest[n:]
	it.left--
	return item, true
}

// Len returns how many items are still to come.
func (it *ListIter) Len() int { return it.left }

// Err returns why Next ended early. It is always nil for a list that a decoder
// of this package handed out.
func (it *ListIter) Err() error { return it.err }

// compoundHeader splits an encoded list8, list32, map8 or map32.
func compoundHeader(v Raw) (count int, body []byte, ok bool) {
	head := 1
	if v[0] >= codeList32 {
		head = 4
	}
	if len(v) < 1+2*head {
		return 0, nil, false
	}
	size, count := int(v[1]), int(v[2])
	if head == 4 {
		size, count = int(binary.BigEndian.Uint32(v[1:])), int(binary.BigEndian.Uint32(v[5:]))
	}
	if size < head || size > len(v)-1-head || count < 0 || count > size-head {
		return 0, nil, false
	}
	return count, v[1+2*head : 1+head+size], true
}
