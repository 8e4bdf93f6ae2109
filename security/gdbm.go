package security

import (
	"encoding/binary"
	"errors"
	"slices"
)

// A GDBM file, which saslpasswd2 writes on Fedora 35, RHEL 9 and later, holds C structures in the byte order and alignment of the
// machine that wrote it. An offset has 4 or 8 bytes, and every other number 4:
//
//	header     magic, block size, offset of the directory, its size, its bits, size of a bucket, slots in a bucket
//	directory  offsets of buckets; a bucket may be listed many times
//	bucket     a list of free space, bits, count, slots
//	slot       hash (-1 if the slot is empty), first 4 bytes of the key, offset of the record, key size, value size
//	record     the key followed by the value
type gdbmLayout struct {
	magics     []uint32
	offsetSize uint64
	firstSlot  uint64 // where the slots start in a bucket
}

// gdbmOldMagic does not tell the size of an offset. The other two of each size are for the standard and the "numsync" header.
const gdbmOldMagic = 0x13579ace

var gdbmLayouts = []gdbmLayout{
	{[]uint32{gdbmOldMagic, 0x13579acf, 0x13579ad1}, 8, 112},
	{[]uint32{gdbmOldMagic, 0x13579acf, 0x13579ad1}, 8, 84}, // i386 aligns 8-byte offsets to 4 bytes
	{[]uint32{gdbmOldMagic, 0x13579acd, 0x13579ad0}, 4, 60},
}

const gdbmEmptySlot = 0xffffffff

var errGDBM = errors.New("malformed GDBM file; create it again with saslpasswd2, or move the users to a usersFile with qdusers")

// gdbmOrder returns the byte order of a GDBM file, or nil if data is not one.
func gdbmOrder(data []byte) binary.ByteOrder {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		for _, l := range gdbmLayouts {
			if len(data) >= 4 && slices.Contains(l.magics, order.Uint32(data)) {
				return order
			}
		}
	}
	return nil
}

type gdbm struct {
	gdbmLayout
	data  []byte
	order binary.ByteOrder
	used  uint64 // bytes handed out by take
}

// readGDBM calls yield for each key and value of a GDBM file. It visits every bucket, so it needs no hash function.
func readGDBM(data []byte, order binary.ByteOrder, yield func(key, value []byte)) error {
	const longestHeader = 32
	if len(data) < longestHeader {
		return errGDBM
	}
	for _, l := range gdbmLayouts {
		f := gdbm{gdbmLayout: l, data: data, order: order}
		sizes := data[8+l.offsetSize:]
		directorySize, bucketSize, slots := f.number(sizes), f.number(sizes[8:]), f.number(sizes[12:])
		// A bucket has as many slots as fit, which tells the layouts apart.
		if slices.Contains(l.magics, order.Uint32(data)) && bucketSize > l.firstSlot && slots == (bucketSize-l.firstSlot)/f.slotSize() {
			return f.readDirectory(f.offset(data[8:]), directorySize, bucketSize, yield)
		}
	}
	return errGDBM
}

func (f *gdbm) slotSize() uint64 { return 16 + f.offsetSize }

func (f *gdbm) number(b []byte) uint64 { return uint64(f.order.Uint32(b)) }

func (f *gdbm) offset(b []byte) uint64 {
	if f.offsetSize == 8 {
		return f.order.Uint64(b)
	}
	return f.number(b)
}

// take returns size bytes of the file. The parts of a sound file do not overlap, so their total bounds the work for a damaged one.
func (f *gdbm) take(offset, size uint64) ([]byte, error) {
	length := uint64(len(f.data))
	if f.used += size; f.used > length || offset > length-size {
		return nil, errGDBM
	}
	return f.data[offset : offset+size], nil
}

func (f *gdbm) readDirectory(offset, size, bucketSize uint64, yield func(key, value []byte)) error {
	directory, err := f.take(offset, size)
	if err != nil || size == 0 || size%f.offsetSize != 0 {
		return errGDBM
	}
	seen := map[uint64]bool{}
	for entry := range slices.Chunk(directory, int(f.offsetSize)) {
		at := f.offset(entry)
		if seen[at] {
			continue
		}
		seen[at] = true
		bucket, err := f.take(at, bucketSize)
		if err == nil {
			err = f.readSlots(bucket[f.firstSlot:], yield)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *gdbm) readSlots(slots []byte, yield func(key, value []byte)) error {
	for ; uint64(len(slots)) >= f.slotSize(); slots = slots[f.slotSize():] {
		if f.number(slots) == gdbmEmptySlot {
			continue
		}
		sizes := slots[8+f.offsetSize:]
		keySize := f.number(sizes)
		record, err := f.take(f.offset(slots[8:]), keySize+f.number(sizes[4:]))
		if err != nil {
			return err
		}
		yield(record[:keySize], record[keySize:])
	}
	return nil
}
