package router

import "qdrouter/internal/files/storeid"

// hasStoreOf reports whether the store that x leads to may answer for that of a lost link (QUEUE 2.14).
func (x *brokerLink) hasStoreOf(lost *brokerLink) bool {
	if x.host == lost.host {
		return storeid.Related(x.store.ID, lost.store.ID)
	}
	return x.store.ID != "" && x.store.ID == lost.store.ID && !x.binding.r.catalog.Lists().AreCopies(x.list, lost.list)
}

// hasMessagesOf reports whether x's queue has the messages of a lost link under the same numbers: it is the same queue, or a replica.
func (x *brokerLink) hasMessagesOf(lost *brokerLink) bool {
	return x.hasStoreOf(lost) || x.store.SharesLineage(lost.store)
}
