package problem

// Parts of the errors about a roster, by which a router chooses the remedy of a problem.
const (
	UnlistedSite = "the roster has no site with the " // at a hub, followed by the key or the user
)
