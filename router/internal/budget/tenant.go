package budget

import (
	"sync"
	"sync/atomic"
)

// A tenant is the sum of the accounts of one tenant's connections.
type tenant struct {
	name     string
	used     atomic.Int64
	accounts int // guarded by the lock of tenants
}

// tenants has the tenants with open accounts.
type tenants struct {
	mu     sync.Mutex
	byName map[string]*tenant
}

// Join makes an account that has no charges count towards a tenant. It must not run at the same time as the account's other methods.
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
	a.tenant.accounts++
}

// Leave is called once, when the account's connection has ended. A tenant is forgotten with its last account.
func (a *Account) Leave() {
	if a.tenant == nil {
		return
	}
	all := &a.Budget.tenants
	all.mu.Lock()
	defer all.mu.Unlock()
	if a.tenant.accounts--; a.tenant.accounts == 0 {
		delete(all.byName, a.tenant.name)
	}
}
