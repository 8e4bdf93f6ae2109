# make run              build, then start a router on 127.0.0.1:5672
# make test             run everything that a change must pass
# make interop          test Java clients and brokers through routers
# make build            build the programs in ./bin
# make dist             build packages, checksums and SBOMs in ./dist
# make image            build a container image with buildah
# make test-packages    install and start the packages, image and chart; needs root
# make test-monitoring  check the cost of the console and metrics in large networks
# make docs             regenerate docs/reference and docs/man
# make demo             run the demo in examples/EXAMPLE
# make soak             kill and pause routers among misbehaving clients, for SOAK
# make check            inject random faults into a cluster, for CHECK
# make fuzz             fuzz every decoder, for FUZZTIME each
# make bench            benchmark the router; BENCH selects scenarios or adds other routers
# make bench-queues     benchmark the queues against RabbitMQ, Artemis and NATS JetStream
# make profile          regenerate the CPU profile that "make build" optimizes with

GO       ?= go
CONF     ?= examples/qdrouterd.conf
FUZZTIME ?= 10m
SOAK     ?= 2m
CHECK    ?= 1h
EXAMPLE  ?= path-redundancy
VERSION  := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)

# Used to install what the tests need; empty for root and where there is no sudo.
SUDO := $(shell [ "$$(id -u)" = 0 ] || command -v sudo)

CYRUS        := tests/interop/target/cyrus
NODE_CLIENTS := tests/clients/node
NODE_STAMP   := $(NODE_CLIENTS)/node_modules/.package-lock.json

.NOTPARALLEL:
.PHONY: build console run test compile-tests lint unit system interop java fuzz fuzz-short clients python-client cpp-client rabbitmq chromium dist image test-packages test-monitoring docs demo soak check bench bench-limits bench-queues profile clean

# The web console needs npm. Without it, the programs are built without the console.
build:
	@! command -v npm >/dev/null || $(MAKE) --no-print-directory console || true
	@[ -e $(PAGE) ] || echo "The programs are built without the web console's page, which needs npm and its packages."
	$(GO) build -pgo=$(PROFILE) $$([ ! -e $(PAGE) ] || echo "-tags console") -ldflags "-X main.version=$(VERSION)" -o bin/ ./cmd/...

# Profile-guided optimization saves 7 to 10% of the instructions per message. The file is not named default.pgo,
# because every "go build" would then compile all packages twice: with it for the router, and without for the tools.
PROFILE := cmd/router.pgo

profile:
	mkdir -p bin
	$(GO) test -run '^$$' -bench '^Benchmark(Forward|Routed)$$' -cpuprofile bin/router.prof -o bin/router.test ./router
	$(GO) test -run '^$$' -bench '^BenchmarkQueue$$' -benchtime 2000000x -cpuprofile bin/queue.prof -o bin/server.test ./server
	$(GO) tool pprof -proto -output=$(PROFILE) bin/router.prof bin/queue.prof

# The packages include the web console if npm is installed.
dist: $(if $(shell command -v npm),console)
	GO=$(GO) VERSION=$(VERSION) PROFILE=$(PROFILE) TAGS=$$([ ! -e $(PAGE) ] || echo console) packaging/dist.sh

image: dist
	buildah build --tag qdrouter:$(VERSION) --file packaging/Containerfile .

DEBIAN     := tests/packages/debian.tar
KUBERNETES := tests/packages/kubernetes

test-packages: dist $(DEBIAN)
	$(SUDO) apt-get install -q -y --no-install-recommends --no-upgrade buildah curl lintian linux-perf openssl procps systemd-container
	@[ -d $(KUBERNETES) ] || which helm kubectl kube-apiserver etcd >/dev/null || \
	  micromamba create -q -y -p $(CURDIR)/$(KUBERNETES) -c conda-forge kubernetes-helm kubernetes-client kubernetes-server etcd || \
	  { echo "This needs helm, kubectl, kube-apiserver and etcd, or micromamba to get them."; exit 1; }
	$(GO) test -tags packages -exec "$(SUDO) env 'PATH=$(CURDIR)/$(KUBERNETES)/bin:$(PATH)'" -count=1 -timeout 30m -v ./tests/packages

# A clean Debian of this machine's release.
$(DEBIAN):
	$(SUDO) apt-get update -q && $(SUDO) apt-get install -q -y --no-install-recommends debootstrap
	. /etc/os-release && root=$$(mktemp -d) && chmod 755 $$root && \
	  $(SUDO) debootstrap --variant=minbase --include=systemd-sysv,dbus,curl,dnf,rpm $$VERSION_CODENAME $$root && \
	  $(SUDO) tar -c -C $$root --exclude='*.deb' . >$@.new && $(SUDO) rm -rf --one-file-system $$root && mv $@.new $@

UI   := web/console/ui
PAGE := web/console/dist/index.html

console: $(PAGE)

$(PAGE): $(filter-out $(UI)/node_modules,$(wildcard $(UI)/*))
	npm ci --no-audit --no-fund --silent --prefix $(UI)
	npm run build --silent --prefix $(UI)

run: build
	@echo "Starting a router with $(CONF). Ctrl-C stops it. In a second terminal, try:"
	@echo "  ./bin/qdstat -b 127.0.0.1:5672 -c        who is connected"
	@echo "  go run ./examples/go/receiver & go run ./examples/go/sender"
	@echo "and in a browser: http://127.0.0.1:5673"
	@echo "README.md has more."
	@exec ./bin/qdrouterd -c $(CONF)

# The system tests are idle half of the time, so linting and compiling the unit tests run alongside them.
test: clients
	@nice -n 19 $(MAKE) --no-print-directory lint compile-tests & beside=$$!; \
	  $(MAKE) --no-print-directory system; status=$$?; wait $$beside && exit $$status
	@$(MAKE) --no-print-directory unit fuzz-short

UNIT = $$($(GO) list ./... | grep -v '^qdrouter/tests')

compile-tests:
	@$(GO) list -race -test -export $(UNIT) >/dev/null
	@GO=$(GO) tests/fuzz.sh compile

lint:
	@files=$$(gofmt -l .); [ -z "$$files" ] || { echo "not formatted as gofmt does:"; echo "$$files"; exit 1; }
	@! git grep -nE '^(<{7}|>{7}) ' || { echo "left of a merge"; exit 1; }
	$(GO) vet -tags interop,packages ./...
	$(GO) tool staticcheck -tags interop,packages ./...

# All packages except the system tests, with the race detector. The large network
# simulations are too slow under it and run without.
unit:
	$(GO) test -race $(UNIT)
	$(GO) test -run '^TestConvergence$$' ./router/linkstate

# Real processes and real clients. A missing client library is an error here;
# plain "go test" skips its tests. Tests that mostly wait run four at a time.
system: clients
	QDROUTER_REQUIRE_CLIENTS=1 $(GO) test -count=1 -parallel 4 -timeout 15m ./tests/...

# Qpid JMS, Spring, ActiveMQ, Artemis and the JORAM suite, at the versions of the two pom.xml files.
interop: java python-client $(CYRUS)/bin/python
	mvn -q -B -f tests/interop/pom.xml compile
	mvn -q -B -f tests/interop/joram/pom.xml compile
	QDROUTER_REQUIRE_CLIENTS=1 $(GO) test -tags interop -count=1 -timeout 15m ./tests/interop

# Proton built with Cyrus SASL, which Debian's build lacks, and the tools that create Cyrus databases.
$(CYRUS)/bin/python:
	$(SUDO) apt-get update -q
	$(SUDO) apt-get install -q -y --no-install-recommends gcc libsasl2-dev libsasl2-modules libssl-dev pkg-config python3-dev python3-venv sasl2-bin
	/usr/bin/python3 -m venv $(CYRUS).new
	$(CYRUS).new/bin/pip install -q python-qpid-proton==0.40.0
	rm -rf $(CYRUS) && mv $(CYRUS).new $(CYRUS)

java:
	@command -v javac >/dev/null && command -v mvn >/dev/null || { \
	  $(SUDO) apt-get update -q && $(SUDO) apt-get install -q -y --no-install-recommends default-jdk-headless maven; }

# Each example's README.md describes its demo. BROKER=rabbitmq uses RabbitMQ instead of embedded queues.
demo: build python-client $(filter rabbitmq,$(BROKER) $(EXAMPLE:move-queue=rabbitmq))
	@BROKER=$(BROKER) examples/$(EXAMPLE)/demo.sh

# Long versions of the fault tests in "make test":
# - broker: 200 kills checked against a ledger, senders paused on 1,000 queues, and
#   a million messages sent to a queue that is always full
# - cluster: 50 leader kills and 30 partitions
# - sites: 200 connection cuts under a million events, 50 kills of either site and
#   the router between them, and 20 leader kills at each site
# - network: routers killed and paused for SOAK among misbehaving clients, which
#   must not affect other clients; connection cuts and broker kills for up to a
#   minute each; 500 edge routers losing their interior router
soak:
	QUEUE_STEPS=1000000 $(GO) test -count=1 -timeout 30m -run '^TestQueueIsLikeAPlainOne$$' ./broker/queue
	QDROUTER_FULL=1 $(GO) test -count=1 -timeout 30m -run '^Test(KilledUnderLoad|SendersWaitAndGoOn|LimitByCountRefusesNothing|ClusterGoesOnWithoutItsLeader|MinorityStandsStill|RandomSchedules|PartitionsWithKills|NewMemberCatchesUp|CutLines|Backlogs|FailingDiskEndsItsMember|LongTransaction|ReplicasAreEqual)$$' -v ./broker ./broker/store
	QDROUTER_SOAK=$(SOAK) $(GO) test -count=1 -timeout 30m -run '^Test((Network|Broker|Crowd|Edge)Soak|ClusterSurvivesItsLeaders|SitesSurviveKills|ClustersFollowClusters)$$' -v ./tests

# Checks time and CPU limits and the Grafana dashboard. Needs an idle machine and about five minutes.
test-monitoring: chromium console
	@command -v prometheus >/dev/null || { echo "This needs Debian's package prometheus."; exit 1; }
	$(GO) test -count=1 -run '^TestEveryPanelHasData$$' ./server
	QDROUTER_FULL=1 $(GO) test -count=1 -timeout 20m -run '^Test(Console|(Console|Page)OfALargeNetwork|ScrapeOfManyAddresses)$$' -v ./tests

# A cluster under random faults; each member has its own network, disk and clock. QDROUTER_SEED=N repeats a schedule.
check:
	QDROUTER_CHECK=$(CHECK) $(GO) test -count=1 -timeout 0 -run '^TestClusterUnderRandomFaults$$' -v ./broker

# BENCH="--router old='/usr/sbin/qdrouterd -c {conf}' idle-links" compares another router in one scenario.
bench: build
	$(GO) build -o bin/ ./tests/bench/amqpload
	tests/bench/bench.py --router ours='$(CURDIR)/bin/qdrouterd -c {conf}' $(BENCH)

# Each benchmark at a usual size and at ten times that (docs/limits.md).
bench-limits:
	$(GO) test -p 1 -run '^$$' -bench 'Linear|Growth' -benchmem ./config ./management ./router ./broker/selector

# The part "compare" installs the other brokers in bin/peers, and leaves out those that it cannot install.
bench-queues: build
	$(GO) build -o bin/ ./tests/bench/amqpload
	tests/bench/queues.py $(BENCH)

fuzz-short: FUZZTIME = 10s
fuzz-short: fuzz

fuzz:
	GO=$(GO) tests/fuzz.sh $(FUZZTIME)

# The clients of the whole-system tests: Debian's Proton for /usr/bin/python3 and C++,
# rhea at the version of package-lock.json, Debian's RabbitMQ and its Chromium.
clients: python-client cpp-client $(NODE_STAMP) rabbitmq chromium console

python-client:
	@/usr/bin/python3 -c 'import proton' 2>/dev/null || { \
	  $(SUDO) apt-get update -q && \
	  $(SUDO) apt-get install -q -y --no-install-recommends python3-qpid-proton; }

cpp-client:
	@[ -e /usr/include/proton/container.hpp ] || { \
	  $(SUDO) apt-get update -q && \
	  $(SUDO) apt-get install -q -y --no-install-recommends g++ libqpid-proton-cpp12-dev; }

# The tests start servers of their own. Its package would start the system's
# service; a policy keeps it from that where the machine has none of its own.
RABBITMQ := /usr/lib/rabbitmq/bin/rabbitmq-server
POLICY   := /usr/sbin/policy-rc.d

rabbitmq:
	@[ -e $(RABBITMQ) ] || { \
	  $(SUDO) apt-get update -q && \
	  { [ -e $(POLICY) ] || { ours=yes; printf '#!/bin/sh\nexit 101\n' | $(SUDO) tee $(POLICY) >/dev/null && $(SUDO) chmod 755 $(POLICY); }; } && \
	  $(SUDO) apt-get install -q -y --no-install-recommends rabbitmq-server; status=$$?; \
	  [ -z "$$ours" ] || $(SUDO) rm -f $(POLICY); \
	  exit $$status; }

chromium:
	@command -v chromium >/dev/null || { \
	  $(SUDO) apt-get update -q && $(SUDO) apt-get install -q -y --no-install-recommends chromium; }

$(NODE_STAMP): $(NODE_CLIENTS)/package.json $(NODE_CLIENTS)/package-lock.json
	@command -v npm >/dev/null || { \
	  $(SUDO) apt-get update -q && $(SUDO) apt-get install -q -y --no-install-recommends nodejs npm; }
	npm ci --no-audit --no-fund --prefix $(NODE_CLIENTS)
	@touch $@

docs: ; $(GO) run ./management/client/docgen

clean:
	rm -rf bin dist web/console/dist $(UI)/node_modules $(NODE_CLIENTS)/node_modules tests/interop/target $(DEBIAN) $(KUBERNETES)
