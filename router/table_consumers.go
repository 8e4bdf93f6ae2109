package router

import "slices"

// consumerSet holds the out-links of an address, in chunks. It is immutable for readers. The core derives new sets by with and
// without, which copy only the affected chunks and the chunk list, because 50,000 consumers may leave one after another.
type consumerSet struct {
	chunks [][]*outLink // all but the last are full
	n      int
}

const chunkLinks = 256

func (s *consumerSet) len() int { return s.n }

// at returns the i-th link. The links are in no particular order.
func (s *consumerSet) at(i int) *outLink { return s.chunks[i/chunkLinks][i%chunkLinks] }

// chunkFrom returns the i-th link and the later links of the same chunk.
func (s *consumerSet) chunkFrom(i int) []*outLink { return s.chunks[i/chunkLinks][i%chunkLinks:] }

func (s *consumerSet) appendTo(links []*outLink) []*outLink {
	for _, chunk := range s.chunks {
		links = append(links, chunk...)
	}
	return links
}

// with returns the set with out added, and sets out.consumerIndex. It appends in place, beyond the length that readers of s see.
func (s consumerSet) with(out *outLink) consumerSet {
	out.consumerIndex = s.n
	last := s.n / chunkLinks
	chunks := make([][]*outLink, last+1)
	copy(chunks, s.chunks)
	chunks[last] = append(chunks[last], out)
	return consumerSet{chunks, s.n + 1}
}

// without returns the set with out removed, which must be a member. The last link takes its position.
func (s consumerSet) without(out *outLink) consumerSet {
	s.n--
	moved := s.at(s.n)
	if s.n == 0 {
		return consumerSet{}
	}
	chunks := slices.Clone(s.chunks)
	last := s.n / chunkLinks
	if rest := chunks[last][:s.n%chunkLinks]; len(rest) > 0 {
		chunks[last] = slices.Clone(rest) // clone, because a later append would overwrite an element that readers see
	} else {
		chunks[last] = nil
		chunks = chunks[:last]
	}
	if moved != out {
		i := out.consumerIndex / chunkLinks
		if i != last {
			chunks[i] = slices.Clone(chunks[i])
		}
		chunks[i][out.consumerIndex%chunkLinks] = moved
		moved.consumerIndex = out.consumerIndex
	}
	return consumerSet{chunks, s.n}
}
