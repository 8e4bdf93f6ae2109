package security

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// ServiceUser is the account under which the packages run the router.
const ServiceUser = "qdrouterd"

// CheckReadable returns an error if the owner and mode of a file, or of a directory above it, keep an account from reading the
// file. A missing file is not an error. Access control lists are not evaluated: a path that has one passes.
func CheckReadable(path string, account *user.User) error {
	path, err := filepath.EvalSymlinks(path)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil || account.Uid == "0" {
		return nil
	}
	groups, _ := account.GroupIds() // the primary group is known even if this fails
	groups = append(groups, account.Gid)
	const read, search = 4, 1
	if !permits(path, account.Uid, groups, read) {
		return fmt.Errorf("user %s cannot read %s, so its users cannot log in; give the file to group %s and set its mode to 640",
			account.Username, path, groupName(account.Gid))
	}
	for dir := path; dir != filepath.Dir(dir); {
		if dir = filepath.Dir(dir); !permits(dir, account.Uid, groups, search) {
			return fmt.Errorf("user %s cannot enter the directory %s, so the users of %s cannot log in", account.Username, dir, path)
		}
	}
	return nil
}

// permits reports whether the mode of a file grants one permission bit to a user.
func permits(path, uid string, groups []string, bit fs.FileMode) bool {
	info, err := os.Stat(path)
	if err != nil || hasACL(path) {
		return true
	}
	switch owner := info.Sys().(*syscall.Stat_t); {
	case strconv.Itoa(int(owner.Uid)) == uid:
		bit <<= 6
	case slices.Contains(groups, strconv.Itoa(int(owner.Gid))):
		bit <<= 3
	}
	return info.Mode()&bit != 0
}

func groupName(gid string) string {
	if g, err := user.LookupGroupId(gid); err == nil {
		return g.Name
	}
	return gid
}
