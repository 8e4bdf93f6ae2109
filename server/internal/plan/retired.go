package plan

import "qdrouter/config"

// maxRetirements bounds the retirements that travel with a text. The oldest are dropped first.
const maxRetirements = 10_000

// Retirements returns the confirmed retirements of next, once the operator has confirmed this plan. They include
// those of old, which a hub that has missed old must still complete, unless next has the site again.
func (p *Plan) Retirements(old, next *config.SharedText) (all []config.Retirement) {
	if old != nil {
		for _, r := range old.Retired {
			if next.Roster().Site(r.Site) == nil {
				all = append(all, r)
			}
		}
	}
	for _, r := range p.Retired {
		confirmed := config.Retirement{Site: r.Site, Base: old.Serial}
		for _, d := range r.Deletes {
			confirmed.Names = append(confirmed.Names, d.Name)
		}
		all = append(all, confirmed)
	}
	return all[max(0, len(all)-max(maxRetirements, len(p.Retired))):]
}
