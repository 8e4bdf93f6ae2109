package safetext

// At returns c with the option that sends its request to a router. Without that option, a command
// acts on the router that it connects to, which may have another entity of the same name.
func (c Command) At(router string, isEdge bool) Command {
	if isEdge {
		return c.FirstOption("-d", router)
	}
	return c.FirstOption("-r", router)
}
