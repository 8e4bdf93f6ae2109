package policy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// A hostSet holds the IP addresses from which the members of a group may connect (CFG P9).
type hostSet struct {
	all    bool
	ranges []addrRange // sorted and disjoint
}

type addrRange struct{ low, high netip.Addr }

// contains reports whether a is in the set. An IPv4 address never matches an IPv6 range, or the reverse.
func (h *hostSet) contains(a netip.Addr) bool {
	if h.all {
		return true
	}
	i, found := slices.BinarySearchFunc(h.ranges, a, func(r addrRange, a netip.Addr) int { return r.low.Compare(a) })
	return found || (i > 0 && a.BitLen() == h.ranges[i-1].high.BitLen() && a.Compare(h.ranges[i-1].high) <= 0)
}

// A lookup resolves a host name.
type lookup func(ctx context.Context, name string) ([]netip.Addr, error)

// parseHosts parses the items of remoteHosts: "*", an IP address, an address range, a network, or a host name. A name is resolved
// once, now.
func parseHosts(ctx context.Context, lookup lookup, items []string) (*hostSet, error) {
	h := &hostSet{}
	for _, item := range items {
		if item == "*" {
			h.all = true
			continue
		}
		if network, err := netip.ParsePrefix(item); err == nil {
			h.ranges = append(h.ranges, addrRange{network.Masked().Addr(), lastAddr(network)})
			continue
		}
		if a, err := netip.ParseAddr(item); err == nil {
			h.ranges = append(h.ranges, addrRange{a.Unmap(), a.Unmap()})
			continue
		}
		if first, second, isRange := strings.Cut(item, "-"); isRange {
			low, err := netip.ParseAddr(strings.TrimSpace(first))
			if err == nil { // otherwise it is a host name with a hyphen
				high, err := netip.ParseAddr(strings.TrimSpace(second))
				low, high = low.Unmap(), high.Unmap()
				if err != nil || low.BitLen() != high.BitLen() || high.Less(low) {
					return nil, fmt.Errorf("'%s' is not a valid address range", item)
				}
				h.ranges = append(h.ranges, addrRange{low, high})
				continue
			}
		}
		found, err := lookup(ctx, item)
		if err != nil || len(found) == 0 {
			return nil, fmt.Errorf("'%s' is not an IP address or a known host name", item)
		}
		for _, a := range found {
			h.ranges = append(h.ranges, addrRange{a.Unmap(), a.Unmap()})
		}
	}
	slices.SortFunc(h.ranges, func(a, b addrRange) int { return a.low.Compare(b.low) })
	apart := h.ranges[:0]
	for _, r := range h.ranges {
		if n := len(apart); n > 0 && apart[n-1].high.BitLen() == r.low.BitLen() && r.low.Compare(apart[n-1].high) <= 0 {
			if apart[n-1].high.Less(r.high) {
				apart[n-1].high = r.high
			}
			continue
		}
		apart = append(apart, r)
	}
	h.ranges = apart
	return h, nil
}

// lastAddr returns the highest address of a network.
func lastAddr(network netip.Prefix) netip.Addr {
	b := network.Masked().Addr().AsSlice()
	for bit := network.Bits(); bit < len(b)*8; bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// hostOf returns the IP address in host:port, which the router writes without brackets (CFG L18).
func hostOf(hostPort string) netip.Addr {
	i := strings.LastIndexByte(hostPort, ':')
	if i < 0 {
		return netip.Addr{}
	}
	a, _ := netip.ParseAddr(hostPort[:i])
	return a.Unmap()
}
