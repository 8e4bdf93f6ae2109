package router

import "qdrouter/address"

// AddressConfig holds the settings for the addresses that match a prefix or pattern. It is the
// management entity router.config.address (RT 2.2, MG 7.5).
type AddressConfig struct {
	ID           uint64 // identity; assigned by AddAddressConfig
	Name         string
	Prefix       string // the address prefix to match; exactly one of Prefix and Pattern is set
	Pattern      string
	Distribution Distribution
	// IngressPhase is the digit, 0..9, that selects the address table's entry for senders. If it
	// differs from EgressPhase, messages must pass through an intermediate node such as a queue.
	IngressPhase int
	EgressPhase  int
	Priority     int // the priority of the messages between routers, 0..9; -1 = none
	Fallback     bool
	Brokered     bool // clients wait for an embedded queue or topic, instead of using an ordinary address
}

// Waypoint reports whether the address is configured as a waypoint, whose messages pass through an
// intermediate node such as a queue: senders use phase 0, and receivers phase 1.
func (a *AddressConfig) Waypoint() bool { return a.IngressPhase == 0 && a.EgressPhase == 1 }

// configFor returns the best matching address configuration, or nil (RT F4).
func (r *Router) configFor(text string) *AddressConfig {
	r.configMu.RLock()
	cfg, _ := r.patterns.MatchBounded(text, nil)
	r.configMu.RUnlock()
	return cfg
}

// configOfKey returns the address configuration that matches key, or nil, and the distribution that a
// new entry for key would get (RT E31). Only a mobile address has a configuration.
func (r *Router) configOfKey(key address.Key) (*AddressConfig, Distribution) {
	if key.Class() == address.Mobile {
		if cfg := r.configFor(key.Text()); cfg != nil {
			return cfg, cfg.Distribution
		}
	}
	return nil, r.opts.DefaultDistribution
}

// distributionOf returns the distribution that a new entry for key would get.
func (r *Router) distributionOf(key address.Key) Distribution {
	_, dist := r.configOfKey(key)
	return dist
}

// AddressConfigs returns the configured addresses in order of creation, or only those with the
// given identities.
func (r *Router) AddressConfigs(only ...uint64) []AddressConfig {
	r.configMu.RLock()
	defer r.configMu.RUnlock()
	var list []AddressConfig
	for cfg := range r.configs.Those(only) {
		list = append(list, *cfg)
	}
	return list
}

// AddressConfigOf returns the configuration that matches an address, if any (RT F4).
func (r *Router) AddressConfigOf(text string) (cfg AddressConfig, ok bool) {
	if found := r.configFor(text); found != nil {
		return *found, true
	}
	return cfg, false
}

// AddAddressConfig checks and adds an address configuration (RT F8 to F13). An address in use
// takes only its distribution. The result has its identity and its normalised text.
// The error is ErrNameConflict or ErrDuplicate if the name or the pattern is in use.
func (r *Router) AddAddressConfig(cfg AddressConfig) (AddressConfig, error) {
	settings := address.Settings{
		Prefix: cfg.Prefix, Pattern: cfg.Pattern, IngressPhase: cfg.IngressPhase, EgressPhase: cfg.EgressPhase,
		Priority: cfg.Priority, Fallback: cfg.Fallback,
	}
	pattern, err := settings.Check()
	if err != nil {
		return cfg, err
	}
	cfg.Prefix, cfg.Pattern = address.Trim(cfg.Prefix), address.Trim(cfg.Pattern)
	r.callCore(func(co *core) {
		kept := cfg
		if err = co.addConfig(pattern, &kept); err == nil {
			cfg.ID = kept.ID
			co.configChanged(&kept, 1)
		}
	})
	return cfg, err
}

func (co *core) addConfig(pattern address.Pattern, cfg *AddressConfig) error {
	co.configMu.Lock()
	defer co.configMu.Unlock()
	if co.configs.Has(cfg.Name) {
		return ErrNameConflict
	}
	if !co.patterns.Add(pattern, cfg) {
		return ErrDuplicate
	}
	cfg.ID = co.nextIdentity()
	co.configs.Add(cfg.ID, cfg.Name, cfg)
	return nil
}

// DeleteAddressConfig removes an address configuration, or returns ErrNotFound. An address in use
// loses only its distribution.
func (r *Router) DeleteAddressConfig(id uint64) error {
	err := ErrNotFound
	r.callCore(func(co *core) {
		co.configMu.Lock()
		cfg, ok := co.configs.Remove(id)
		if ok {
			pattern, _ := address.ParsePattern(cfg.Prefix, cfg.Pattern)
			co.patterns.Remove(pattern)
		}
		co.configMu.Unlock()
		if ok {
			co.configChanged(cfg, -1)
			err = nil
		}
	})
	return err
}

// changesPhase reports whether the address's senders and receivers use different entries of the
// address table, so that messages reach the receivers only through an intermediate node such as a
// queue. a may be nil.
func (a *AddressConfig) changesPhase() bool { return a != nil && a.IngressPhase != a.EgressPhase }

func (r *Router) isWaypoint(text string) bool { return r.configFor(text).changesPhase() }
