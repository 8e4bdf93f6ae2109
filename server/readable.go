package server

import (
	"cmp"
	"os"
	"os/user"

	"qdrouter/config"
	"qdrouter/security"
)

// UnreadableFiles returns a warning if the account that will run the router cannot read the usersFile. Check cannot notice that
// when root runs it. account is a name or a number; "" stands for the service account of the packages, and is checked only when
// root runs this. An account that does not exist gives no warning.
func UnreadableFiles(cfg *config.Config, account string) []*config.Problem {
	file := cfg.Router().Str("usersFile")
	if file == "" || (account == "" && os.Geteuid() != 0) {
		return nil
	}
	u, err := user.Lookup(cmp.Or(account, security.ServiceUser))
	if err != nil {
		if u, err = user.LookupId(account); err != nil {
			return nil
		}
	}
	if err := security.CheckReadable(file, u); err != nil {
		return []*config.Problem{cfg.Router().Problem("usersFile", "", err.Error())}
	}
	return nil
}
