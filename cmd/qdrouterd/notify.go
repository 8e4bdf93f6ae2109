package main

import (
	"net"
	"os"
	"time"
)

// A supervisor is the path of the socket on which systemd listens for the state of a Type=notify unit, or "" if there is none.
type supervisor string

// takeSupervisor returns the supervisor of this process, and unsets NOTIFY_SOCKET so that child processes do not inherit it.
func takeSupervisor() supervisor {
	const variable = "NOTIFY_SOCKET"
	defer os.Unsetenv(variable)
	return supervisor(os.Getenv(variable))
}

// States defined by sd_notify(3).
const (
	stateReady     = "READY=1"
	stateReloading = "RELOADING=1"
	stateStopping  = "STOPPING=1"
)

// notify sends a state to the supervisor. Errors are ignored, and a supervisor that does not read blocks the caller for at most a
// second.
func (s supervisor) notify(state string) {
	if s == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: string(s), Net: "unixgram"})
	if err != nil {
		return
	}
	defer conn.Close()
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write([]byte(state))
}
