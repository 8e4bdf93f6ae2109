package router

// A router of release 0.2.0 exchanges no lists. When such a router or its neighbour starts, it
// counts directory records to tell whether it has caught up.

// hasExpectedDirectory reports whether this starting router has caught up: it knows as many queue
// and topic names as its neighbours of an older release have announced. A neighbour's count may
// include names that this router's brokers had before the restart, and may not have any more. A
// router with a broker therefore waits only for the addresses of all reachable routers, unless its
// configuration requires the full wait.
func (j *joinState) hasExpectedDirectory() bool {
	return (j.core.catalog.Size() >= j.expected || (j.hasBroker && !j.required)) && j.hasHeardFromAll()
}

// hasHeardFromAll reports whether the addresses of all reachable routers have arrived. For an edge
// router, they come from its interior router.
func (j *joinState) hasHeardFromAll() bool {
	if j.core.edge != nil {
		return j.core.edge.directory != nil && j.core.edge.directory.received
	}
	for c := range j.core.open.routers {
		if c.opts.Role == RoleInterRouter && (c.neighbour == nil || c.neighbour.id.Load() == nil) {
			return false
		}
	}
	return j.core.linkState == nil || j.core.linkState.Synchronized()
}
