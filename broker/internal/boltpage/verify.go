package boltpage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
)

// A Meta describes the transaction that bbolt would open a file at.
type Meta struct {
	Txid     uint64
	Fallback bool // the other meta page is damaged, and may have had a later transaction

	pageSize, root, pages uint64
}

// A Visitor is called with the name and sequence counter of each bucket. Its result is called with
// each item of that bucket, in no particular order. The slices are valid only during the calls.
type Visitor func(name []byte, sequence uint64) func(key, value []byte)

// Verify checks everything about the file's structure that bbolt relies on, and passes its contents
// to visit. The error describes the first damage. Buckets must not be nested.
//
// It reads the trees level by level, and each level in the order of the file, so that the disk sees
// sequential reads.
func (f File) Verify(visit Visitor) (Meta, error) {
	meta, err := f.newestMeta()
	if err != nil {
		return meta, err
	}
	v := verifier{file: f, meta: meta, visit: visit, used: make([]bool, meta.pages), next: []reference{{id: meta.root, parent: new(branch)}}}
	for len(v.next) > 0 {
		level := v.next
		v.next = nil
		slices.SortFunc(level, func(a, b reference) int { return cmp.Compare(a.id, b.id) })
		for _, r := range level {
			if err := v.checkPage(r); err != nil {
				return meta, fmt.Errorf("the file is damaged: page %d: %w", r.id, err)
			}
		}
	}
	return meta, nil
}

// newestMeta returns the intact meta page with the highest transaction id. It fails if there is
// none, or if the file is too short for it.
func (f File) newestMeta() (newest Meta, err error) {
	intact := 0
	for _, first := range []bool{true, false} {
		at := int64(0)
		if !first {
			at = int64(cmp.Or(newest.pageSize, pageSize))
		}
		b, sum := f.read(at+pageHeader, 64), fnv.New64a()
		sum.Write(b[:56])
		if native.Uint64(b[56:]) != sum.Sum64() {
			continue
		}
		if intact++; intact == 1 || native.Uint64(b[48:]) > newest.Txid {
			newest = Meta{Txid: native.Uint64(b[48:]), pageSize: uint64(native.Uint32(b[8:])), root: native.Uint64(b[16:]), pages: native.Uint64(b[40:])}
		}
	}
	if newest.pageSize < pageHeader {
		return newest, errors.New("this is not a bbolt file, or its start is damaged")
	}
	if newest.pages > uint64(f.Size)/newest.pageSize {
		return newest, fmt.Errorf("the file is truncated: it has %d bytes but needs at least %d", f.Size, newest.pages*newest.pageSize)
	}
	newest.Fallback = intact == 1
	return newest, nil
}

// A branch is the parent of pages that are yet to be checked. The parent of a tree's root is a
// branch whose node is nil.
type branch struct {
	node  *node
	limit []byte                  // all keys below it are less than this; nil = no limit
	visit func(key, value []byte) // gets the items of the branch's bucket; nil in the file's root bucket
}

// A reference is a page that is yet to be checked.
type reference struct {
	id     uint64
	parent *branch
	index  int // the page's position among the children of parent
}

// bounds returns the key that the page must start with, and the limit of its keys. Both are nil for
// a root.
func (r reference) bounds() (first, limit []byte) {
	n := r.parent.node
	if n == nil {
		return nil, nil
	}
	first, _ = n.child(r.index)
	if count, _ := n.count(); r.index+1 == count {
		return first, r.parent.limit
	}
	limit, _ = n.child(r.index + 1)
	return first, limit
}

type verifier struct {
	file  File
	meta  Meta
	visit Visitor
	used  []bool      // whether the check has already reached a page, by page id
	next  []reference // the pages of the next tree level to check

	window   []byte // the part of the file that was read last
	windowAt int64
}

// windowSize is the length of a read. Gaps up to this size are read too, so that the kernel
// recognizes sequential access.
const windowSize = 1 << 20

// read returns size bytes of the file. They are valid until the next call.
func (v *verifier) read(at, size int64) ([]byte, error) {
	if end := v.windowAt + int64(len(v.window)); at < v.windowAt || at+size > end {
		v.windowAt = at
		if at > end && at < end+windowSize {
			v.windowAt = end
		}
		length := int(min(max(windowSize, at+size-v.windowAt), v.file.Size-v.windowAt))
		v.window = slices.Grow(v.window[:0], length)[:length]
		if _, err := io.ReadFull(io.NewSectionReader(v.file.In, v.windowAt, int64(length)), v.window); err != nil {
			return nil, err
		}
	}
	return v.window[at-v.windowAt:][:size], nil
}

// checkPage checks the node that starts at a page, and marks its pages as used.
func (v *verifier) checkPage(r reference) error {
	if r.id < 2 || r.id >= v.meta.pages {
		return errors.New("it is outside the file")
	}
	at := int64(r.id * v.meta.pageSize)
	header, err := v.read(at, pageHeader)
	if err != nil {
		return err
	}
	pages := 1 + uint64(native.Uint32(header[12:]))
	if native.Uint64(header) != r.id || r.id+pages > v.meta.pages || pages*v.meta.pageSize > maxNode {
		return errors.New("its header is invalid")
	}
	for id := r.id; id < r.id+pages; id++ {
		if v.used[id] {
			return errors.New("it is used twice")
		}
		v.used[id] = true
	}
	data, err := v.read(at, int64(pages*v.meta.pageSize))
	if err != nil {
		return err
	}
	n := &node{data, at}
	first, limit := r.bounds()
	if err := n.checkElements(first, limit); err != nil {
		return err
	}
	if n.flags() == leafPage {
		return v.visitLeaf(n, r.parent.visit)
	}
	parent := &branch{&node{bytes.Clone(data), at}, limit, r.parent.visit}
	count, _ := n.count()
	for i := range count {
		_, child := n.child(i)
		v.next = append(v.next, reference{child, parent, i})
	}
	return nil
}

// checkElements checks that the keys and values follow each other without a gap, and that the keys
// ascend from first to below limit. bbolt finds a node in its parent by its first key, so the two
// must be equal.
func (n *node) checkElements(first, limit []byte) error {
	count, ok := n.count()
	isLeaf := n.flags() == leafPage
	if !ok || (!isLeaf && n.flags() != branchPage) || (count == 0 && (!isLeaf || first != nil)) {
		return errors.New("its header is invalid")
	}
	var previous []byte
	end := uint64(pageHeader + count*elementSize)
	for i := range count {
		at := pageHeader + i*elementSize
		e, valueSize := n.data[at:], uint64(0)
		if isLeaf {
			e, valueSize = e[4:], uint64(native.Uint32(e[12:]))
		}
		start, keySize := uint64(at)+uint64(native.Uint32(e)), uint64(native.Uint32(e[4:]))
		if start != end || keySize == 0 || start+keySize+valueSize > uint64(len(n.data)) {
			return fmt.Errorf("element %d is invalid", i)
		}
		key := n.data[start : start+keySize]
		if bytes.Compare(previous, key) >= 0 || (i == 0 && first != nil && !bytes.Equal(key, first)) {
			return fmt.Errorf("key %d is out of order", i)
		}
		previous, end = key, start+keySize+valueSize
	}
	if limit != nil && bytes.Compare(previous, limit) >= 0 {
		return errors.New("its last key is out of order")
	}
	return nil
}

// visitLeaf passes the items of a checked leaf to visit. If that is nil, the items are buckets,
// which it opens.
func (v *verifier) visitLeaf(n *node, visit func(key, value []byte)) error {
	count, _ := n.count()
	for i := range count {
		item, ok := n.item(i)
		switch flags := native.Uint32(n.data[pageHeader+i*elementSize:]); {
		case ok && visit != nil && flags == 0:
			visit(item.Key, item.Value)
		case ok && visit == nil && flags == bucketFlag:
			if err := v.openBucket(item); err != nil {
				return fmt.Errorf("bucket %q: %w", item.Key, err)
			}
		default:
			return fmt.Errorf("element %d is invalid", i)
		}
	}
	return nil
}

// openBucket visits an inline bucket, or adds the root of any other to the next level.
func (v *verifier) openBucket(item Item) error {
	b, visit := item.Bucket, v.visit(item.Key, item.Bucket.Sequence)
	switch {
	case b.root != 0 && b.inline == nil:
		v.next = append(v.next, reference{id: b.root, parent: &branch{visit: visit}})
		return nil
	case b.root != 0 || b.inline == nil || b.inline.flags() != leafPage || native.Uint64(b.inline.data) != 0: // bbolt would free the page whose id an inline bucket states
		return errors.New("its header is invalid")
	}
	if err := b.inline.checkElements(nil, nil); err != nil {
		return err
	}
	return v.visitLeaf(b.inline, visit)
}
