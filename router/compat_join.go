package router

// A router of release 0.2.0 exchanges no lists. At a start, it and its neighbours count records to tell whether they have caught up.

// hasExpectedDirectory reports whether the directory is as complete as that of the older neighbours. A neighbour's count may include names
// that this router's brokers had before the restart, and may not have any more. A router with a broker therefore settles for the
// addresses of the routers that it can reach, unless it is configured to wait.
func (j *joinState) hasExpectedDirectory() bool {
	return (j.core.catalog.Size() >= j.expected || (j.hasBroker && !j.required)) && j.hasHeardFromAll()
}

// hasHeardFromAll reports whether the addresses of all reachable routers have arrived. For an edge router, they come from its
// interior router.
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
