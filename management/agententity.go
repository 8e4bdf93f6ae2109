package management

import (
	"reflect"
	"runtime"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/router"
)

// Long names of the types whose rows this package builds.
var (
	longManagement          = config.LongName("management")
	longRouter              = config.LongName("router")
	longConnection          = config.LongName("connection")
	longLink                = config.LongName("router.link")
	longAddress             = config.LongName("router.address")
	longAddressConfig       = config.LongName("router.config.address")
	longAutoLink            = config.LongName("router.config.autoLink")
	longLinkRoute           = config.LongName("router.config.linkRoute")
	longConnectionLinkRoute = config.LongName("router.connection.linkRoute")
	longExchange            = config.LongName("router.config.exchange")
	longBinding             = config.LongName("router.config.binding")
	longReconnect           = config.LongName("reconnect")
	longEvent               = config.LongName("event")
	longNode                = config.LongName("router.node")
	longAllocator           = config.LongName("allocator")
	longLogStats            = config.LongName("logStats")
	longVhostStats          = config.LongName("vhostStats")
)

// managementRows returns the single entity that represents the agent (MG 4.1).
func managementRows(*Agent, viewer) table {
	return storedTable{{"identity": "self", "name": "self", "type": longManagement}}
}

// nodeOperations returns the operations of the management node itself.
func nodeOperations() map[string]func(*Agent, *Request) (any, error) {
	ofSchema := func(answer func(*Request) (any, error)) func(*Agent, *Request) (any, error) {
		return func(_ *Agent, req *Request) (any, error) { return answer(req) }
	}
	return map[string]func(*Agent, *Request) (any, error){
		opQuery:            queryStored,
		"GET-TYPES":        ofSchema(getTypes),
		"GET-OPERATIONS":   ofSchema(getOperations),
		"GET-ATTRIBUTES":   ofSchema(getAttributes),
		"GET-SCHEMA":       ofSchema(getSchema),
		"GET-JSON-SCHEMA":  ofSchema(getJSONSchema),
		"GET-ANNOTATIONS":  getAnnotations,
		"GET-MGMT-NODES":   getMgmtNodes,
		"GET-LOG":          getLog,
		opGetConfiguration: getConfiguration,
		opGetRoster:        getRoster,
		opGetHub:           getHubStatus,
		access.GetMetrics:  getMetrics,
	}
}

// getAnnotations answers GET-ANNOTATIONS: the schema has none (MG 4.8).
func getAnnotations(*Agent, *Request) (any, error) { return amqp.Map{}, nil }

// callMe answers CALLME on the dummy type by echoing the request's application properties (MG 4.13). It sorts them, so the order
// does not depend on the client library.
func callMe(_ *Agent, req *Request) (any, error) {
	echo := slices.Clone(req.Properties)
	slices.SortStableFunc(echo, func(a, b amqp.MapEntry) int {
		x, _ := keyText(a.Key)
		y, _ := keyText(b.Key)
		return strings.Compare(x, y)
	})
	return echo, nil
}

// allocatorRows emulates 1.19's memory pool statistics (MG 7.14). It reports the number of live objects under the pool names that
// qdstat -m shows. The size is that of the struct that describes one object to management. Go's allocator has no such free lists,
// so those figures are 1.19's settings or zero.
func allocatorRows(a *Agent, _ viewer) table {
	s := a.core.Stats()
	connection := reflect.TypeFor[router.ConnectionInfo]()
	link := reflect.TypeFor[router.LinkInfo]()
	section := reflect.TypeFor[config.Entity]()
	pools := []struct {
		name string
		row  reflect.Type
		live uint64 // objects
	}{
		{"goroutine", reflect.TypeFor[[2048]byte](), uint64(runtime.NumGoroutine())}, // sized as the initial stack
		{"qd_connection_t", connection, s.ConnectionCount},
		{"qd_connector_t", section, uint64(a.entities.count["connector"])},
		{"qd_link_t", link, s.LinkCount},
		{"qd_listener_t", section, uint64(a.entities.count["listener"])},
		{"qd_log_entry_t", reflect.TypeFor[LogEntry](), uint64(len(a.logs.Recent(0)))},
		{"qdr_address_config_t", reflect.TypeFor[router.AddressConfig](), uint64(len(a.indexOf(a.kindOf("router.config.address")).byIdentity))},
		{"qdr_address_t", reflect.TypeFor[router.AddressInfo](), s.AddrCount},
		{"qdr_connection_t", connection, s.ConnectionCount},
		{"qdr_link_t", link, s.LinkCount},
		{"qdr_node_t", reflect.TypeFor[router.NodeInfo](), s.NodeCount},
	}
	t := make(storedTable, len(pools))
	for i, p := range pools {
		t[i] = map[string]any{
			"identity":                   "allocator/" + p.name,
			"name":                       "allocator/" + p.name,
			"type":                       longAllocator,
			"typeName":                   p.name,
			"typeSize":                   int64(p.row.Size()),
			"transferBatchSize":          int64(64),
			"localFreeListMax":           int64(128),
			"globalFreeListMax":          int64(0),
			"totalAllocFromHeap":         int64(p.live),
			"totalFreeToHeap":            int64(0),
			"heldByThreads":              int64(p.live),
			"batchesRebalancedToThreads": int64(0),
			"batchesRebalancedToGlobal":  int64(0),
		}
	}
	return t
}
