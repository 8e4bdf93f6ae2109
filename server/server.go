package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/config"
	"qdrouter/internal/base/sysmem"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/linkroute"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/policy"
	"qdrouter/router"
	"qdrouter/router/linkstate"
	"qdrouter/security"
	"qdrouter/server/internal/issuer"
	"qdrouter/web"
)

// Options are the settings of a server that are not in its configuration. The zero value is valid.
type Options struct {
	Version   string
	TestHooks bool              // -T (CFG A6)
	Logs      *logging.Registry // configured by New; if nil, New creates one

	// StateDir is the state directory if the configuration has no stateDir. Without either, a durable
	// queue needs a dataDir.
	StateDir string
	// CheckLasting, if not nil, returns why a state directory would not outlast the router, or nil.
	CheckLasting func(dir string) error

	// Development is for a router whose queues nobody has declared. They refuse receivers that ask for a
	// topic, and are in memory unless their broker has a dataDir, where a new store is expected.
	// It ignores the SASL configuration, and accepts any password where saslMechanisms lists PLAIN.
	Development bool

	// A test can simulate the network and the disk.
	Network Network // carries all connections of the server; nil = TCP
	Disk    Disk    // may be nil
}

// A Disk lets a test delay the commits to a broker's store or Raft log.
type Disk interface {
	// BeforeWrite is called before each commit, which waits until it returns.
	BeforeWrite()
}

// A Server is one router with its listeners and connectors.
type Server struct {
	cfg          *config.Config
	opts         Options
	logs         *logging.Registry
	ownLogs      bool
	sasl         *security.SASL
	limiter      *connLimiter
	gate         *handshakeGate
	policy       *policy.Policy
	authServices sync.Map // authServicePlugin entities by name
	router       *router.Router
	autoLinks    *linkroute.AutoLinks
	agent        *management.Agent
	monitor      *web.Monitor
	problems     *problem.List
	ready        chan struct{}

	brokerLimit  atomic.Int64 // the default of a broker's maxMemory
	storesOnDisk atomic.Int32 // brokers that have a store

	home      *home
	drain     drainState
	state     stateFile
	shared    sharedExchange
	roster    rosterState
	profiles  *profileSet
	certified certifiedPeers
	logins    passwordLogins
	nextSASL  atomic.Pointer[security.SASL] // of the file that was reloaded last; it takes effect at a restart
	issuers   issuerSet
	tracer    tracer

	// ctx is cancelled at shutdown, and closes the connections that remain.
	ctx  context.Context
	stop context.CancelFunc

	// quit is closed before ctx is cancelled. It stops connectors from making new attempts.
	quit chan struct{}

	serving         sync.WaitGroup // counts the incoming connections
	clusterWatchers sync.WaitGroup // counts the goroutines that watch a cluster's queue definitions, or spread the leaders
	stopSpreading   func()

	reloading     chan struct{}  // a lock that guards the fields below; see lockReload
	current       *config.Config // the configuration that was applied last
	uplinks       uplinkState
	unimplemented []string // the unimplemented settings that the last warning listed

	terms listenerTerms

	mu         sync.Mutex               // guards the fields below
	listeners  router.Roster[*listener] // keyed by identity
	connectors router.Roster[*connector]
	brokers    map[string]*embeddedBroker
	lastNumber uint64 // the last number given to a listener or connector
	running    bool
	connecting sync.WaitGroup // counts the running connectors, and the watch for problems
	closeOnce  sync.Once
}

// errRequiredListener ends Run if the first listener cannot be bound and there is no connector (CFG L4).
var errRequiredListener = errors.New("required listener failed")

// New applies a configuration and starts the router core, the management agent and the embedded brokers. Listeners and connectors
// start in Run. The error is the reason for a failed start (CFG A19).
func New(cfg *config.Config, opts Options) (*Server, error) {
	s := &Server{cfg: cfg, opts: opts, logs: opts.Logs, ready: make(chan struct{}), quit: make(chan struct{}),
		profiles: &profileSet{byName: map[string]*profile{}}, brokers: map[string]*embeddedBroker{}}
	s.home = findHome(cfg, opts)
	s.problems = problem.NewList(s.detectProblems)
	s.problems.IsOver = s.isRefusalOfListedSite
	s.issuers.byName = map[string]*issuer.Issuer{}
	s.drain.requests = make(chan time.Duration, 1)
	s.state.changed = make(chan struct{}, 1)
	s.reloading = make(chan struct{}, 1)
	s.shared.wake, s.shared.stop = make(chan struct{}, 1), make(chan struct{})
	if s.logs == nil {
		s.logs, s.ownLogs = logging.New(), true
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	unlock := s.lockReload() // a cluster may elect this router at any time
	err := s.applyConfig()
	if err == nil {
		s.current = s.cfg
		s.configureShared(s.cfg)
		s.adoptStoredText(storedText{})
		s.logHold()
	}
	if unlock(); err != nil {
		s.Close()
		return nil, err
	}
	s.stopSpreading = s.startSpreading()
	s.shared.running.Go(s.exchangeShared)
	return s, nil
}

// applyConfig creates the server's components in the order of CFG A25, steps 3 to 9.
func (s *Server) applyConfig() error {
	if err := validateConfig(s.cfg); err != nil {
		return err
	}
	if err := s.configureLogs(); err != nil {
		return err
	}
	keepsID, err := s.home.open(s.cfg.Router())
	if err != nil {
		return err
	}
	own := s.cfg
	if err := s.loadShared(); err != nil {
		return err
	}
	s.logSharedWarnings(own, s.cfg)
	s.warnUnimplemented(s.cfg.Unimplemented)
	s.reportMistakes(s.cfg)
	rt := s.cfg.Router()
	sasl, warnings := security.AnyPassword(), []security.Fault(nil)
	if !s.opts.Development {
		if sasl, warnings, err = loadSASL(s.cfg); err != nil {
			return err
		}
	}
	s.sasl = sasl
	for _, w := range warnings {
		s.logf(logging.ConnMgr, logging.Warning, "%s", w.Text)
		s.problems.Hold(w.Text, mistake(w.Text).Advising("correct the SASL settings, and restart the router"))
	}
	if s.policy, err = newPolicy(s.cfg, routerLog{s.logs}); err != nil {
		return err
	}
	s.limiter = newConnLimiter(connectionLimit(s.cfg))
	s.gate = s.newHandshakeGate()

	s.logf(logging.Server, logging.Info, "Container Name: %s", rt.Str("id"))
	distribution, _ := router.ParseDistribution(rt.Str("defaultDistribution"))
	s.brokerLimit.Store(defaultBrokerLimit(s.cfg, sysmem.Available()))
	s.router = router.New(router.Options{
		ID:                  rt.Str("id"),
		Area:                "0",
		Mode:                router.Mode(rt.Str("mode")),
		Version:             s.opts.Version,
		Metadata:            rt.Str("metadata"),
		WorkerThreads:       int(rt.Int("workerThreads")),
		DefaultDistribution: distribution,
		TestHooks:           s.opts.TestHooks,
		MessageMemory:       messageMemory(s.cfg),
		Log:                 routerLog{s.logs},
		Admit:               s.admitPeer,
		IsSite:              func(id string) bool { return s.shared.inForce.Load().Roster().Site(id) != nil },
		Problems:            s.problems,
		Outages:             s.outages,
		DirectoryChanged:    s.state.directoryChanged,
		StandingChanged:     func(broker string, key directory.Key) { s.agent.StandingChanged(broker, key) },
		Subscriptions:       s.subscriptions,
		Net: linkstate.Config{
			HelloInterval:  time.Duration(rt.Int("helloIntervalSeconds")) * time.Second,
			HelloMaxAge:    time.Duration(rt.Int("helloMaxAgeSeconds")) * time.Second,
			RAInterval:     time.Duration(rt.Int("raIntervalSeconds")) * time.Second,
			RAIntervalFlux: time.Duration(rt.Int("raIntervalFluxSeconds")) * time.Second,
			RemoteLSMaxAge: time.Duration(rt.Int("remoteLsMaxAgeSeconds")) * time.Second,
		},
	})
	s.policy.OnChange(s.router.ReviewAdmissions)
	s.autoLinks = linkroute.NewAutoLinks(s.router)
	s.monitor = web.NewMonitor(s.router, s.notReadyReasons)
	s.monitor.Samples, s.monitor.Stalled, s.monitor.Fleet = s.samples, s.checkStalled, fleetMonitor{s}
	s.router.SetProtocolTrace(s.logs.Enabled(logging.Protocol, logging.Trace))
	s.logRouterStart(rt)
	s.loadState(keepsID)
	if s.agent, err = s.newAgent(); err != nil {
		return err
	}
	s.logPolicy(s.cfg.Policy())
	if err := s.agent.LoadObjects(); err != nil {
		return err
	}
	agentServer{s}.SetRoster(s.cfg.Roster())
	s.applyRoster(s.cfg)
	for _, e := range s.cfg.Of("sslProfile") { // before the brokers, whose cluster members connect at once
		if err := s.CreateProfile(e); err != nil {
			return err
		}
	}
	if err := s.agent.LoadQueues(); err != nil {
		return err
	}
	for _, e := range s.cfg.Of("tracing") {
		if err := s.SetTracing(e); err != nil {
			return err
		}
	}
	for _, e := range s.cfg.Of("tokenIssuer") {
		agentServer{s}.SetTokenIssuer(e)
	}
	for _, e := range s.cfg.Of("authServicePlugin") {
		s.CreateAuthService(e)
	}
	for _, e := range s.cfg.Of("connector") {
		if err := s.CreateConnector(e); err != nil {
			return err
		}
	}
	for _, e := range s.cfg.Of("listener") {
		if err := s.CreateListener(e); err != nil {
			return err
		}
	}
	if err := s.agent.RestoreChanges(); err != nil {
		return err
	}
	s.router.BrokersLoaded()
	return nil
}

func (s *Server) newAgent() (*management.Agent, error) {
	return management.New(management.Options{
		Core:       s.router,
		AutoLinks:  s.autoLinks,
		LinkRoutes: linkroute.NewLinkRoutes(s.router, s.cfg.Router().Bool("allowResumableLinkRoute")),
		Server:     agentServer{s},
		Logs:       agentLog{routerLog{s.logs}, s.router},
		Config:     s.cfg,
		RouterID:   s.cfg.Router().Str("id"),
		Version:    s.opts.Version,
		HostName:   hostname(),
		Processor:  cpuTime,
		Policy:     s.policy,
		Problems:   s.problems,
		Connections: func() (c management.ConnectionCounts) {
			c.Processed, c.Denied, c.Current = s.limiter.counts()
			return c
		},
	})
}

func (s *Server) mode() router.Mode { return router.Mode(s.cfg.Router().Str("mode")) }

// Ready returns a channel that is closed once Run has tried to bind every listener and has started the connectors.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Run binds the listeners, starts the connectors and serves until ctx ends or a drain is over. It then closes all connections
// gracefully, which takes about a second at most (CFG A28). It fails only if the required listener cannot be bound (CFG L4). Run may
// be called once.
func (s *Server) Run(ctx context.Context) error {
	defer s.Close()
	s.logf(logging.Server, logging.Notice, "Operational, %d Threads Running (process ID %d)",
		s.cfg.Router().Int("workerThreads"), os.Getpid())
	s.router.NoteEvent(router.Failure{What: router.RouterStarted, Reason: "version " + s.opts.Version})
	s.logMemory()

	s.mu.Lock()
	s.running = true
	listeners, connectors, brokers := slices.Collect(s.listeners.All()), slices.Collect(s.connectors.All()), slices.Collect(maps.Values(s.brokers))
	s.mu.Unlock()
	for _, m := range brokers {
		s.connectBroker(m)
	}
	s.startJoin(connectors, len(brokers) > 0)
	s.keepState()
	for i, l := range listeners {
		err := l.bind(s.ctx)
		if err != nil && i == 0 && len(connectors) == 0 {
			s.logf(logging.Server, logging.Critical, "Shutting down, required listener failed %s", l.hostPort())
			return fmt.Errorf("%w: %w", errRequiredListener, err)
		}
	}
	for _, c := range connectors {
		s.startConnector(c)
	}
	s.connecting.Go(func() { s.problems.Watch(s.quit) })
	close(s.ready)

	retry := time.NewTicker(rebindInterval)
	defer retry.Stop()
	watch := time.NewTicker(profileCheckInterval)
	defer watch.Stop()
	for {
		select {
		case <-ctx.Done():
			s.logf(logging.Server, logging.Notice, "Shut Down")
			return nil
		case timeout := <-s.drain.requests:
			ctx = s.startDrain(ctx, timeout)
		case <-retry.C:
			s.bindAll()
			s.closeRevoked()
			s.forgetRetired()
		case now := <-watch.C:
			s.checkProfiles(now)
		}
	}
}

// Close stops everything that the server started and waits for it. Run calls Close before it returns.
//
// The sources of new work stop first: the agent, the clusters and the listeners. Open connections are then sent a close frame (CFG
// A28), and those still in their handshake are aborted.
func (s *Server) Close() {
	s.closeOnce.Do(func() {
		s.stopShared()
		if s.agent != nil {
			s.agent.Close()
		}
		s.mu.Lock()
		s.running = false
		listeners := slices.Collect(s.listeners.All())
		s.mu.Unlock()
		if s.stopSpreading != nil {
			s.stopSpreading()
		}
		parked := s.parked()
		s.leaveClusters()
		s.drain.running.Wait() // after leaveClusters, which interrupts a leadership transfer
		for _, l := range listeners {
			l.close()
		}
		close(s.quit)
		if s.limiter != nil {
			s.limiter.abortHandshakes()
		}
		if s.router != nil {
			s.router.AnnounceStop()
			s.closeState()
			s.router.Close()
			s.logLosses(max(parked, s.parked()))
		}
		s.stop()
		s.issuers.close()
		s.connecting.Wait()
		s.serving.Wait()
		s.closeBrokers()
		s.home.close()
		s.tracer.close()
		if s.ownLogs {
			s.logs.Close()
		}
	})
}

func hostname() string {
	name, err := os.Hostname()
	if err != nil {
		return ""
	}
	return name
}

// logRouterStart logs the router's mode and version (CFG G14).
func (s *Server) logRouterStart(rt *config.Entity) {
	text := "Router started in Standalone mode"
	switch router.Mode(rt.Str("mode")) {
	case router.Interior:
		text = "Router started in Interior mode, area=0 id=" + rt.Str("id")
	case router.Edge:
		text = "Router started in Edge mode"
	}
	s.logf(logging.Router, logging.Info, "%s", text)
	s.logf(logging.Router, logging.Info, "Version: %s", s.opts.Version)
}

// logPolicy logs the policy settings (CFG G14).
func (s *Server) logPolicy(p *config.Entity) {
	s.logf(logging.Policy, logging.Info,
		"Policy configured maxConnections: %d, policyDir: '%s',access rules enabled: '%t', use hostname patterns: '%t'",
		p.Int("maxConnections"), p.Str("policyDir"), p.Bool("enableVhostPolicy"), p.Bool("enableVhostNamePatterns"))
	if vhost := p.Str("defaultVhost"); vhost != "" {
		s.logf(logging.Policy, logging.Info, "Policy fallback defaultVhost is defined: '%s'", vhost)
	}
}

// logf logs an event, with its caller as source.
func (s *Server) logf(module string, level logging.Level, format string, args ...any) {
	m := s.logs.Module(module)
	text := format // not worth formatting for an event that is only counted
	if m.Enabled(level) {
		text = fmt.Sprintf(format, args...)
	}
	m.Output(1, level, text)
}

// logConfigured logs the creation of a listener or connector (CFG L1). what is "Listener" or "Connector".
func (s *Server) logConfigured(what string, e *config.Entity) {
	family := e.Str("socketAddressFamily")
	if what == "Connector" {
		family = e.Str("protocolFamily")
	}
	if family == "" {
		family = "any"
	}
	text := fmt.Sprintf("Configured %s: %s proto=%s, role=%s", what, hostPort(e), family, e.Str("role"))
	if what == "Listener" && isHTTP(e) {
		text += ", http"
	}
	if p := e.Str("sslProfile"); p != "" {
		text += ", sslProfile=" + p
	}
	s.logf(logging.ConnMgr, logging.Info, "%s", text)
}
