package rig

import "bytes"

// HideCapability changes, in place, every capability with that prefix in the bytes of a connection,
// so that the peer does not recognize it. The length stays the same.
func HideCapability(data []byte, prefix string) {
	for {
		i := bytes.Index(data, []byte(prefix))
		if i < 0 {
			return
		}
		copy(data[i:], bytes.ToUpper([]byte(prefix)))
		data = data[i+len(prefix):]
	}
}

// ShortHeads is the capability by which two routers omit what repeats in their frames (RT F90c).
const ShortHeads = "qd.short-heads"

// KeepFramesPlain hides [ShortHeads]. A test must call it for the bytes of both directions if it
// parses the frames between routers, or counts delivery tags or the routers' annotations in them.
// A search for any other text, or for the first use of an address, also works on shortened frames.
func KeepFramesPlain(data []byte) { HideCapability(data, ShortHeads) }
