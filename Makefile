# make run    build, then start a router on 127.0.0.1:5672
# make test   everything a change must pass
# make interop  Java's clients and brokers behind routers
# make build  the programs, in ./bin
# make dist   packages, checksums and lists of what is in them, in ./dist
# make image  a container image, with buildah
# make test-packages  packages, image and chart, installed and started; needs root
# make test-monitoring  console and metrics of large networks, held to their limits
# make docs   the pages that are made from the schema and the programs
# make demo   routers and real clients at work; EXAMPLE says which folder of examples/
# make soak   routers killed and stopped, among clients that misbehave, for SOAK
# make check  a cluster under random faults, for CHECK
# make fuzz   every decoder under random input, FUZZTIME each
# make bench  how fast the router is, beside others if BENCH names them
# make bench-queues  its queues beside RabbitMQ and ActiveMQ
# make profile  for "make build": where the router spends its time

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
.PHONY: build console run test compile-tests lint unit system interop java fuzz fuzz-short clients python-client cpp-client rabbitmq chromium dist image test-packages test-monitoring docs demo soak check bench bench-queues profile clean

# The console's page needs npm and its packages. Without them the programs are built all the same.
build:
	@! command -v npm >/dev/null || $(MAKE) --no-print-directory console || true
	@[ -e $(PAGE) ] || echo "The programs are built without the web console's page, which needs npm and its packages."
	$(GO) build -pgo=$(PROFILE) $$([ ! -e $(PAGE) ] || echo "-tags console") -ldflags "-X main.version=$(VERSION)" -o bin/ ./cmd/...

# Under the name default.pgo it would be used by every "go build", and have all packages compiled twice:
# for the router with it, for the tools without.
PROFILE := cmd/router.pgo

profile:
	mkdir -p bin
	$(GO) test -run '^$$' -bench '^Benchmark(Forward|Routed)$$' -cpuprofile bin/router.prof -o bin/router.test ./router
	$(GO) test -run '^$$' -bench '^BenchmarkQueue$$' -benchtime 2000000x -cpuprofile bin/queue.prof -o bin/server.test ./server
	$(GO) tool pprof -proto -output=$(PROFILE) bin/router.prof bin/queue.prof

# The packages have the console's page, like the programs, if there is npm.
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

# The whole-system tests wait half of their time, in which the sources are checked and the other tests compiled.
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

# Every package but the whole-system tests, with the race detector; without it
# the simulated networks that take long under it.
unit:
	$(GO) test -race $(UNIT)
	$(GO) test -run '^TestConvergence$$' ./router/linkstate

# Real processes and real clients. A missing client is an error here, where
# plain "go test" skips its tests. Those that mostly wait run four at a time.
system: clients
	QDROUTER_REQUIRE_CLIENTS=1 $(GO) test -count=1 -parallel 4 -timeout 15m ./tests/...

# Qpid JMS, Spring, ActiveMQ, Artemis and the JORAM suite, at the versions of the two pom.xml files.
interop: java python-client $(CYRUS)/bin/python
	mvn -q -B -f tests/interop/pom.xml compile
	mvn -q -B -f tests/interop/joram/pom.xml compile
	QDROUTER_REQUIRE_CLIENTS=1 $(GO) test -tags interop -count=1 -timeout 15m ./tests/interop

# Proton with Cyrus SASL, which Debian's Proton has not, and what makes Cyrus databases.
$(CYRUS)/bin/python:
	$(SUDO) apt-get update -q
	$(SUDO) apt-get install -q -y --no-install-recommends gcc libsasl2-dev libsasl2-modules libssl-dev pkg-config python3-dev python3-venv sasl2-bin
	/usr/bin/python3 -m venv $(CYRUS).new
	$(CYRUS).new/bin/pip install -q python-qpid-proton==0.40.0
	rm -rf $(CYRUS) && mv $(CYRUS).new $(CYRUS)

java:
	@command -v javac >/dev/null && command -v mvn >/dev/null || { \
	  $(SUDO) apt-get update -q && $(SUDO) apt-get install -q -y --no-install-recommends default-jdk-headless maven; }

# The README.md in the folder tells what is seen. BROKER=rabbitmq shows it with RabbitMQ where the router's own queues do.
demo: build python-client $(filter rabbitmq,$(BROKER) $(EXAMPLE:move-queue=rabbitmq))
	@BROKER=$(BROKER) examples/$(EXAMPLE)/demo.sh

# Routers killed and stopped for SOAK while clients misbehave and others must not
# notice; then connections cut, and a broker killed, for up to a minute each.
# "make test" does it for a shorter time. Before that a queue broker is killed 200
# times, and a ledger says what was lost or came back; then senders are stopped in
# 1,000 queues, and a million messages come to a queue that is always full. The
# leader of a cluster is killed 50 times, and its network divided 30 times. The line
# between two sites is cut 200 times under a million events, either site and the
# router between them are killed 50 times, the leaders of two sites 20 times each, and
# 500 edge routers lose their interior router.
soak:
	QUEUE_STEPS=1000000 $(GO) test -count=1 -timeout 30m -run '^TestQueueIsLikeAPlainOne$$' ./broker/queue
	QDROUTER_FULL=1 $(GO) test -count=1 -timeout 30m -run '^Test(KilledUnderLoad|SendersWaitAndGoOn|LimitByCountRefusesNothing|ClusterGoesOnWithoutItsLeader|MinorityStandsStill|RandomSchedules|PartitionsWithKills|NewMemberCatchesUp|CutLines|Backlogs|FailingDiskEndsItsMember|LongTransaction|ReplicasAreEqual)$$' -v ./broker ./broker/store
	QDROUTER_SOAK=$(SOAK) $(GO) test -count=1 -timeout 30m -run '^Test((Network|Broker|Crowd|Edge)Soak|ClusterSurvivesItsLeaders|SitesSurviveKills|ClustersFollowClusters)$$' -v ./tests

# Limits of time and processor, which want a machine that is idle otherwise, and the Grafana board: some five minutes.
test-monitoring: chromium console
	@command -v prometheus >/dev/null || { echo "This needs Debian's package prometheus."; exit 1; }
	$(GO) test -count=1 -run '^TestEveryPanelHasData$$' ./server
	QDROUTER_FULL=1 $(GO) test -count=1 -timeout 20m -run '^Test(Console|(Console|Page)OfALargeNetwork|ScrapeOfManyAddresses)$$' -v ./tests

# A cluster under random faults, each machine with a network, a disk and a clock of its own. QDROUTER_SEED=N repeats a schedule.
check:
	QDROUTER_CHECK=$(CHECK) $(GO) test -count=1 -timeout 0 -run '^TestClusterUnderRandomFaults$$' -v ./broker

# BENCH="--router old='/usr/sbin/qdrouterd -c {conf}' idle-links" has another router measured in turn, in one scenario.
bench: build
	$(GO) build -o bin/ ./tests/bench/amqpload
	tests/bench/bench.py --router ours='$(CURDIR)/bin/qdrouterd -c {conf}' $(BENCH)

# ActiveMQ is the version that Debian has, from Maven: Debian's has no AMQP.
ACTIVEMQ := tests/interop/target/activemq-5.17

bench-queues: build rabbitmq java
	$(GO) build -o bin/ ./tests/bench/amqpload
	[ -d $(ACTIVEMQ) ] || mvn -q -B -f tests/interop/pom.xml -Dactivemq.version=5.17.2 dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=$(CURDIR)/$(ACTIVEMQ)
	tests/bench/queues.py --activemq $(ACTIVEMQ) $(BENCH)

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
