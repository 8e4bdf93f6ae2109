package router

import (
	"slices"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/internal/problem"
)

// An entry of the address table keeps its distribution while it is in use (RT F7). This file finds
// the entries whose configuration has changed since.

// outdatedAddresses holds those entries. [Router.DetectProblems] owns it.
type outdatedAddresses struct {
	configChanged atomic.Bool // the table must be searched again
	entries       []*addressEntry
}

// detectOutdatedAddresses raises a problem for each address that keeps a former distribution.
func (r *Router) detectOutdatedAddresses(raise problem.Raise) {
	o := &r.outdated
	if o.configChanged.Swap(false) {
		o.entries = r.mobileEntries()
	}
	o.entries = slices.DeleteFunc(o.entries, func(a *addressEntry) bool {
		wanted := r.distributionOf(a.key)
		return a.removed.Load() || wanted == a.byConfig || wanted == a.distribution() || len(a.fwd.Load().subs) > 0
	})
	o.entries = slices.Clone(o.entries) // frees the list of all entries
	var outdated []*addressEntry
	if len(o.entries) > 0 {
		r.callCore(func(co *core) {
			outdated = slices.DeleteFunc(slices.Clone(o.entries), func(a *addressEntry) bool {
				return a.endpoint != nil || a.fallbackFor != nil || co.catalog.IsNamed(a.key) // a queue's clients have been moved to it
			})
		})
	}
	for _, a := range outdated {
		name := a.key.Text()
		raise(problem.DistributionChanged.New(problem.Info, name, "The address %s is now configured as %v, but stays %v at router %s while it is in use",
			name, r.distributionOf(a.key), a.distribution(), r.opts.ID).Of(name))
	}
}

func (r *Router) mobileEntries() (entries []*addressEntry) {
	r.tableMu.RLock()
	defer r.tableMu.RUnlock()
	for key, a := range r.table {
		if key.Class() == address.Mobile {
			entries = append(entries, a)
		}
	}
	return entries
}
