package matrix

import (
	. "qdrouter/tests/internal/client"
)

var clientIDFeatures = []feature{
	{name: "client-id-in-use", topic: true, run: clientIDHasOneConnection, noSender: true},
	{name: "client-id-close-existing", topic: true, run: newConnectionReplacesExisting, noSender: true},
}

func clientIDHasOneConnection(c *cell) {
	id := c.private("billing")
	holder := ClaimID(c.T, c.run.port, id).ExpectHolder()
	c.ready()
	ClaimID(c.T, c.run.port, id).ExpectIDRefused()
	holder.ExpectHolder().Close()
	ClaimID(c.T, c.run.port, id).ExpectHolder()
}

func newConnectionReplacesExisting(c *cell) {
	id := c.private("billing")
	first := ClaimID(c.T, c.run.port, id, CloseExisting).ExpectHolder()
	c.ready()
	ClaimID(c.T, c.run.port, id, CloseExisting).ExpectHolder()
	first.ExpectIDTaken()
}
