package budget

import (
	"sync"
	"sync/atomic"
)

// A tenant is the sum of the accounts of one tenant's connections.
type tenant struct {
	name string
	used atomic.Int64
	// kept is the part of used for messages that the router retains until their queue settles them.
	kept    atomic.Int64
	holders int // references from connections and buffers of retained messages; guarded by tenants.mu
}

// tenants indexes the tenants that have a connection, or a buffer of messages that wait for their
// queue.
type tenants struct {
	mu     sync.Mutex
	byName map[string]*tenant
}

// Join makes an account that has no charges count towards a tenant. It must not run at the same
// time as the account's other methods.
func (a *Account) Join(name string) {
	all := &a.Budget.tenants
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byName == nil {
		all.byName = map[string]*tenant{}
	}
	if all.byName[name] == nil {
		all.byName[name] = &tenant{name: name}
	}
	a.tenant = all.byName[name]
	a.tenant.holders++
}

// Sibling returns an empty account of the same budget and tenant. It must be empty again before a
// leaves its tenant.
func (a *Account) Sibling() *Account { return &Account{Budget: a.Budget, tenant: a.tenant} }

// Retain adds a reference to the account's tenant for a buffer of messages that wait for their
// queue, which may outlive the connection.
func (a *Account) Retain() { a.addHolders(1) }

// Leave releases the reference of one Join or Retain. The tenant is removed with its last
// reference.
func (a *Account) Leave() { a.addHolders(-1) }

func (a *Account) addHolders(n int) {
	t, all := a.tenant, &a.Budget.tenants
	if t == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	t.holders += n
	switch known := all.byName[t.name]; {
	case known == t && t.holders == 0:
		delete(all.byName, t.name)
	case known == nil && t.holders > 0: // the connection has ended before its outbox was made
		all.byName[t.name] = t
	}
}
