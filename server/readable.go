package server

import (
	"cmp"
	"os"
	"os/user"

	"qdrouter/config"
	"qdrouter/security"
)

// UnreadableFiles returns a warning if the account that will run the router cannot read the usersFile or the roster's keyFile. Check
// cannot notice that when root runs it. account is a name or a number; "" stands for the service account of the packages, and is
// checked only when root runs this. An account that does not exist gives no warning.
func UnreadableFiles(cfg *config.Config, account string) (warnings []*config.Problem) {
	if account == "" && os.Geteuid() != 0 {
		return nil
	}
	u, err := user.Lookup(cmp.Or(account, security.ServiceUser))
	if err != nil {
		if u, err = user.LookupId(account); err != nil {
			return nil
		}
	}
	check := func(e *config.Entity, attr string) {
		if e == nil || e.Str(attr) == "" {
			return
		}
		if err := security.CheckReadable(e.Str(attr), u); err != nil {
			warnings = append(warnings, e.Problem(attr, "", err.Error()))
		}
	}
	check(cfg.Router(), "usersFile")
	check(cfg.Roster(), "keyFile")
	return warnings
}
