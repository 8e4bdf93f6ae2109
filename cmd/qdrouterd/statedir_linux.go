package main

import "golang.org/x/sys/unix"

// isOnRootMount reports whether an existing path is on the mount of "/". Kernels before 5.8 report no
// mount ids, so the devices are compared too.
func isOnRootMount(path string) bool {
	var root, other unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, "/", 0, unix.STATX_MNT_ID, &root) != nil || unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &other) != nil {
		return true
	}
	return root.Mnt_id == other.Mnt_id && root.Dev_major == other.Dev_major && root.Dev_minor == other.Dev_minor
}
