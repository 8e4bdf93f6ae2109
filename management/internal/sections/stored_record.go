package sections

// A record that release 0.2.0 has stored has only Digests and ReadAt. This file makes up for the
// failures that it lacks.

// markIfNew gives a section that has failed an empty digest, unless it has been applied before.
func (r *record) markIfNew(name string) {
	if _, known := r.Digests[name]; !known {
		r.Digests[name] = ""
	}
}

// isMarked reports whether a section has the digest of markIfNew.
func (r *record) isMarked(name string) bool {
	digest, known := r.Digests[name]
	return known && digest == ""
}

// mayHaveLostFailure reports whether a section has neither been applied nor got a queue, so that even its mark may have been dropped.
func (r *record) mayHaveLostFailure(s *Step) bool {
	return r.Digests[s.wanted.Name] == "" && s.stored == nil
}
