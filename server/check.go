package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/router"
)

// hostFault returns why a listener's host cannot be bound on this machine, or "". It binds a random port, because a running router
// may be using the configured one.
func hostFault(e *config.Entity) string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	sockets, err := listenAll(ctx, e.Str("host"), "0", e.Str("socketAddressFamily"), false)
	if err != nil {
		return systemErrorText(err)
	}
	for _, ln := range sockets {
		ln.Close()
	}
	return ""
}

// portConflicts returns a warning for each listener whose address and port an earlier listener uses.
func portConflicts(cfg *config.Config) (remarks []*config.Problem) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	type socket struct {
		bindAddr
		of *config.Entity
	}
	taken := map[uint16][]socket{}
	for _, e := range cfg.Of("listener") {
		port, _ := lookupPort(e.Str("port")) // portFault and hostFault report the errors
		addrs, _ := bindAddrs(ctx, e.Str("host"), e.Str("socketAddressFamily"))
		i := slices.IndexFunc(taken[port], func(s socket) bool { return slices.ContainsFunc(addrs, s.overlaps) })
		if port != 0 && i >= 0 {
			remarks = append(remarks, e.Problem("port", "", fmt.Sprintf("%s: it cannot listen: the listener on %s has that port", hostPort(e), hostPort(taken[port][i].of))))
			continue
		}
		for _, a := range addrs {
			taken[port] = append(taken[port], socket{a, e})
		}
	}
	return remarks
}

// Check returns the error with which New would refuse cfg, without starting anything. The remarks are warnings about settings that
// would not work as configured.
func Check(cfg *config.Config) (remarks []*config.Problem, err error) {
	if err := validateConfig(cfg); err != nil {
		return nil, err
	}
	rt := cfg.Router()
	sasl, warnings, err := loadSASL(cfg)
	if err != nil {
		return nil, err
	}
	if _, err := newPolicy(cfg, nil); err != nil {
		return nil, err
	}
	remarks = slices.Concat(cfg.Unreached(), cfg.Unadmitted(), queueWarnings(cfg), clusterNetworkWarnings(cfg), portConflicts(cfg), consoleWarnings(cfg), sharedLoginWarnings(cfg),
		loopbackWarnings(cfg, bindAddrs))
	remark := func(e *config.Entity, attr, format string, args ...any) {
		remarks = append(remarks, e.Problem(attr, "", fmt.Sprintf(format, args...)))
	}
	for _, w := range warnings {
		remark(rt, w.Attr, "%s", w.Text)
	}
	if connectionLimit(cfg) == 0 {
		remark(cfg.Policy(), "maxConnections", "it is 0: every listener would refuse every connection")
	}
	for _, name := range cfg.Unimplemented {
		remarks = append(remarks, &config.Problem{File: cfg.Path, Text: name + " has no effect in this version"})
	}
	profiles := profilesOf(cfg)
	for _, e := range cfg.Entities {
		switch e.Type.Name {
		case "listener":
			p, _ := planListener(e, sasl, nil, profiles) // validateConfig has ruled out an error
			if why := listenerCannotListen(p.settings, sasl); why != "" {
				remark(e, "", "%s: it does not listen: %s", hostPort(e), why)
			} else if why := listenerRefusal(p.settings, sasl); why != "" {
				remark(e, "", "%s would refuse every connection: %s", hostPort(e), why)
			}
			if why := hostFault(e); why != "" {
				remark(e, "host", "%s: it cannot listen here: %s", hostPort(e), why)
			}
			for _, w := range p.warnings {
				remark(e, "", "%s: %s", hostPort(e), w)
			}
		case "connector":
			for _, w := range connectorWarnings(router.Mode(rt.Str("mode")), e, profiles) {
				remark(e, "", "%s: %s", hostPort(e), w.Text)
			}
		case "sslProfile":
			for _, fault := range profiles.get(e.Str("name")).allFaults(time.Now()) {
				remark(e, fault.Attr, "%s: %s", e.Str("name"), fault.Text)
			}
		case "tokenIssuer":
			if err := checkIssuerFiles(e); err != nil {
				remark(e, "", "%s: its keys cannot be loaded: %v", e.Str("name"), err)
			}
		case "broker":
			if why := dataDirFault(e.Str("dataDir")); why != "" {
				remark(e, "dataDir", "%s: the directory is not writable: %s", e.Str("name"), why)
			}
		case "log":
			if e.Str("outputFile") == "syslog" && logging.CheckOutput("syslog") != nil {
				remark(e, "outputFile", "syslog is not available on this host: the log would go to stderr")
			}
		}
	}
	return remarks, nil
}

// dataDirFault returns why this process could not create files in dir, or create dir itself if it does not exist. It returns "" if
// it could, or if dir is "".
func dataDirFault(dir string) string {
	if dir == "" {
		return ""
	}
	path := filepath.Clean(dir)
	info, err := os.Stat(path)
	for errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		info, err = os.Stat(path)
	}
	if err == nil && !info.IsDir() {
		return path + " is not a directory"
	}
	if err == nil {
		err = syscall.Access(path, 3) // write and search permission (access(2): W_OK, X_OK)
	}
	if err != nil {
		return path + ": " + systemErrorText(err)
	}
	return ""
}
