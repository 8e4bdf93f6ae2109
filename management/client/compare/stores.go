package compare

import (
	"fmt"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// A Store is the data directory of one broker.
type Store struct {
	id, router string
	name       string // of the broker and its router, for a sentence
	cluster    string // the id of the broker's cluster; "" = none
}

// StoresOf reads a router's tables of broker and brokerCluster, which may be nil.
func StoresOf(router string, brokers, clusters *client.Table) (stores []Store) {
	clusterOf := map[string]string{} // by broker
	for _, c := range entitiesOf(clusters) {
		clusterOf[c.Text("broker")] = c.Text("clusterID")
	}
	for _, b := range entitiesOf(brokers) {
		if id, name := b.Text("storeId"), b.Text("name"); id != "" {
			stores = append(stores, Store{id, router, fmt.Sprintf("%s of router %s", name, router), clusterOf[name]})
		}
	}
	return stores
}

// StoreIDs finds two brokers with one store id, unless they are members of one cluster. compared
// reports whether there are independent stores.
func StoreIDs(all []Store) (found []Finding, compared bool) {
	byID := map[string][]Store{}
	for _, s := range all {
		byID[s.id] = append(byID[s.id], s)
	}
	independent := func(a, b Store) bool { return a.name != b.name && (a.cluster == "" || a.cluster != b.cluster) }
	for _, a := range all {
		compared = compared || independent(a, all[0])
		for _, b := range byID[a.id] {
			if a.name < b.name && independent(a, b) {
				found = append(found, StoreCopied.finding(problem.Critical, a.router, "",
					"Brokers %s and %s have the same store id: one dataDir is a copy of the other", a.name, b.name))
			}
		}
	}
	return found, compared
}
