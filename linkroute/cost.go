package linkroute

import "qdrouter/address"

// patternCosts bounds the matching work that one user or tenant can cause. It keeps the total cost
// of the distinct patterns of each LinkRoute.Owner within address.MaxCost.
type patternCosts map[string]*ownerCost

type ownerCost struct {
	sum  int
	uses map[address.Pattern]int
}

// take reports whether the owner may have another route with the pattern, and then counts it.
func (all patternCosts) take(owner string, p address.Pattern) bool {
	cost, o := p.Cost(), all[owner]
	if owner == "" || cost == 0 {
		return true
	}
	if o == nil {
		o = &ownerCost{uses: map[address.Pattern]int{}}
	}
	if o.uses[p] == 0 {
		if o.sum+cost > address.MaxCost {
			return false
		}
		o.sum += cost
	}
	o.uses[p]++
	all[owner] = o
	return true
}

func (all patternCosts) release(owner string, p address.Pattern) {
	o := all[owner]
	if o == nil || o.uses[p] == 0 {
		return
	}
	o.uses[p]--
	if o.uses[p] == 0 {
		o.sum -= p.Cost()
		delete(o.uses, p)
	}
	if o.sum == 0 {
		delete(all, owner)
	}
}
