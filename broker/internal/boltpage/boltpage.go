// Package boltpage verifies a bbolt file, and reads the pages of a damaged one. bbolt itself trusts
// its pages and panics or loops on bad ones. This reader checks every offset, reports what it has
// to skip, and never writes.
package boltpage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"io"
	"slices"
)

// The layout of bbolt's format version 2. Numbers are in the machine's byte order.
const (
	pageSize     = 4096 // the page size of every store
	pageHeader   = 16   // id 8, flags 2, count 2, overflow pages 4
	elementSize  = 16   // branch: position 4, key size 4, page 8; leaf: flags 4, position 4, key size 4, value size 4
	bucketHeader = 16   // root page 8, sequence 8; a root of 0 means that the page follows inline

	branchPage = 0x01
	leafPage   = 0x02
	bucketFlag = 0x01

	maxNode  = 256 << 20
	maxDepth = 32
)

var native = binary.NativeEndian

// A File is a bbolt file.
type File struct {
	In   io.ReaderAt
	Size int64
}

// ReadAt fills b. Pages that cannot be read, or that lie beyond the end of the file, read as zeros.
func (f File) ReadAt(b []byte, at int64) (int, error) {
	for done := 0; done < len(b); {
		n, _ := f.In.ReadAt(b[done:], at+int64(done))
		done += n
		skip := min(len(b)-done, pageSize-int((at+int64(done))%pageSize))
		clear(b[done : done+skip])
		done += skip
	}
	return len(b), nil
}

func (f File) read(at, n int64) []byte {
	b := make([]byte, n)
	f.ReadAt(b, at)
	return b
}

// A Bucket is a bbolt bucket: the root of its B+ tree, which is a page or is stored inline, and its
// sequence counter.
type Bucket struct {
	Sequence uint64

	root   uint64
	inline *node
}

// Roots returns the root buckets of the intact meta pages, the newest first. An undamaged file has
// two.
func (f File) Roots() (roots []Bucket) {
	var metas [][]byte
	for id := range int64(2) {
		meta, sum := f.read(id*pageSize+pageHeader, 64), fnv.New64a()
		sum.Write(meta[:56])
		if native.Uint64(meta[56:]) == sum.Sum64() {
			metas = append(metas, meta)
		}
	}
	slices.SortFunc(metas, func(a, b []byte) int { return cmp.Compare(native.Uint64(b[48:]), native.Uint64(a[48:])) })
	for _, meta := range metas {
		roots = append(roots, Bucket{root: native.Uint64(meta[16:])})
	}
	return roots
}

// An Item is a key with its value or bucket. Its content may be damaged: bbolt has no checksums.
type Item struct {
	Key, Value []byte
	At         int64   // the offset of Value in the file
	Bucket     *Bucket // nil for a plain value
}

// A node is a branch or leaf with its overflow pages.
type node struct {
	data []byte
	at   int64
}

func (n *node) flags() uint16 { return native.Uint16(n.data[8:]) }

// count returns the number of elements, and whether it agrees with the place of the first key.
func (n *node) count() (count int, ok bool) {
	count = int(native.Uint16(n.data[10:]))
	if len(n.data) < pageHeader+elementSize {
		return 0, count == 0
	}
	first := n.data[pageHeader:]
	if n.flags() == leafPage {
		first = first[4:]
	}
	return min(count, (len(n.data)-pageHeader)/elementSize), int(native.Uint32(first)) == count*elementSize
}

// slice returns the part of the node that an element points to, or nil.
func (n *node) slice(i int, position, size uint64) []byte {
	start := uint64(pageHeader+i*elementSize) + position
	if start+size > uint64(len(n.data)) {
		return nil
	}
	return n.data[start : start+size]
}

func (n *node) child(i int) (key []byte, id uint64) {
	e := n.data[pageHeader+i*elementSize:]
	return n.slice(i, uint64(native.Uint32(e)), uint64(native.Uint32(e[4:]))), native.Uint64(e[8:])
}

func (n *node) item(i int) (item Item, ok bool) {
	e := n.data[pageHeader+i*elementSize:]
	position, keySize := uint64(native.Uint32(e[4:])), uint64(native.Uint32(e[8:]))
	item.Key = n.slice(i, position, keySize)
	item.Value = n.slice(i, position+keySize, uint64(native.Uint32(e[12:])))
	item.At = n.at + int64(pageHeader+i*elementSize) + int64(position+keySize)
	if len(item.Key) == 0 || item.Value == nil {
		return item, false
	}
	if native.Uint32(e) != bucketFlag {
		return item, true
	}
	if len(item.Value) < bucketHeader {
		return item, false
	}
	item.Bucket = &Bucket{root: native.Uint64(item.Value), Sequence: native.Uint64(item.Value[8:])}
	if len(item.Value) >= bucketHeader+pageHeader {
		item.Bucket.inline = &node{item.Value[bucketHeader:], item.At + bucketHeader}
	}
	return item, true
}

// readNode returns the branch or leaf that starts at a page, or nil.
func (f File) readNode(id uint64) *node {
	if id < 2 || id > uint64(f.Size/pageSize) {
		return nil
	}
	at := int64(id) * pageSize
	n := &node{f.read(at, pageSize), at}
	if native.Uint64(n.data) != id || (n.flags() != branchPage && n.flags() != leafPage) {
		return nil
	}
	if size := min((1+int64(native.Uint32(n.data[12:])))*pageSize, f.Size-at, maxNode); size > pageSize {
		n.data = f.read(at, size)
	}
	return n
}

// Walk passes the items of a bucket to visit, in order. It calls hole in place of each part that it
// cannot read, with the first key of that part, or nil if that is unknown.
func (f File) Walk(b Bucket, visit func(Item), hole func(first []byte)) {
	w := walker{f, visit, hole, map[uint64]bool{}}
	if b.inline != nil {
		w.walkLeaf(b.inline)
	} else {
		w.walkPage(b.root, nil, nil, 0)
	}
}

type walker struct {
	file  File
	visit func(Item)
	hole  func([]byte)
	seen  map[uint64]bool
}

// walkPage walks a subtree whose keys should be in [from, to); nil is no bound.
func (w *walker) walkPage(id uint64, from, to []byte, depth int) {
	n := w.file.readNode(id)
	if n == nil || w.seen[id] || depth > maxDepth {
		w.hole(from)
		return
	}
	if first := n.firstKey(); first != nil && (bytes.Compare(first, from) < 0 || (to != nil && bytes.Compare(first, to) >= 0)) {
		w.hole(nil) // either the bounds are wrong or the page belongs elsewhere
		return
	}
	w.seen[id] = true
	if n.flags() == leafPage {
		w.walkLeaf(n)
		return
	}
	count, ok := n.count()
	for i := range count {
		key, child := n.child(i)
		next := to
		if i+1 < count {
			next, _ = n.child(i + 1)
		}
		w.walkPage(child, key, next, depth+1)
	}
	if !ok || count == 0 {
		w.hole(nil)
	}
}

func (n *node) firstKey() (key []byte) {
	if count, _ := n.count(); count == 0 {
		return nil
	}
	if n.flags() == branchPage {
		key, _ = n.child(0)
		return key
	}
	item, _ := n.item(0)
	return item.Key
}

func (w *walker) walkLeaf(n *node) {
	count, ok := n.count()
	for i := range count {
		if item, ok := n.item(i); ok {
			w.visit(item)
		} else {
			w.hole(nil)
		}
	}
	if !ok {
		w.hole(nil)
	}
}

// Scan passes the items of every leaf in the file to visit, including those of inline buckets and
// of freed pages.
func (f File) Scan(visit func(Item)) {
	w := walker{hole: func([]byte) {}}
	w.visit = func(item Item) {
		if item.Bucket == nil {
			visit(item)
		} else if item.Bucket.inline != nil {
			(&walker{visit: visit, hole: w.hole}).walkLeaf(item.Bucket.inline)
		}
	}
	for id := range uint64(f.Size/pageSize + 1) {
		if n := f.readNode(id); n != nil && n.flags() == leafPage {
			w.walkLeaf(n)
		}
	}
}

// FindRoots returns every page, freed or not, that is the root of a tree with a bucket of that
// name.
func (f File) FindRoots(name []byte) (roots []Bucket) {
	for id := range uint64(f.Size/pageSize + 1) {
		if f.hasBucket(id, name) {
			roots = append(roots, Bucket{root: id})
		}
	}
	return roots
}

func (f File) hasBucket(id uint64, name []byte) bool {
	for range maxDepth {
		n := f.readNode(id)
		if n == nil {
			return false
		}
		count, _ := n.count()
		id = 0
		for i := range count {
			if n.flags() == branchPage {
				if key, child := n.child(i); i == 0 || bytes.Compare(key, name) <= 0 {
					id = child
				}
			} else if item, ok := n.item(i); ok && item.Bucket != nil && bytes.Equal(item.Key, name) {
				return true
			}
		}
	}
	return false
}
