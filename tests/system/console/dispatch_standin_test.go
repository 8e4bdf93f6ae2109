package console

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/tests/internal/rig"
)

// A dispatchStandIn makes a router answer management requests as Qpid Dispatch 1.19 does (MG 3, 4).
// It is a proxy on that router's only connector, and rewrites the requests and replies that pass.
type dispatchStandIn struct {
	t *testing.T

	mu       sync.Mutex
	pending  map[string]pendingRequest // by reply address and correlation id
	refusals []string                  // for each of which 1.19 logs an error
}

type pendingRequest struct {
	entityType *config.EntityType // nil if the request names none
	status     int32              // of its refusal, or 0
	reason     string
}

// wholeMessages is the setting of a listener and a connector with which a reply takes one frame.
const wholeMessages = "    maxFrameSize: 1000000\n"

var dispatchOperations = []string{"CREATE", "READ", "UPDATE", "DELETE", "QUERY", "PROFILE", "GET-TYPES", "GET-ANNOTATIONS",
	"GET-OPERATIONS", "GET-ATTRIBUTES", "GET-MGMT-NODES", "GET-SCHEMA", "GET-JSON-SCHEMA", "GET-LOG"}

// newDispatchStandIn returns a stand-in, and the section that connects its router to the listener at target.
func newDispatchStandIn(t *testing.T, target string) (s *dispatchStandIn, connector string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s = &dispatchStandIn{t: t, pending: map[string]pendingRequest{}}
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() }) // the router has stopped by then
	running.Go(func() {
		for {
			router, err := listener.Accept()
			if err != nil {
				return
			}
			network, err := net.Dial("tcp", target)
			if err != nil {
				router.Close()
				continue
			}
			running.Go(func() { s.forward(router, network, s.rewriteRequest) })
			running.Go(func() { s.forward(network, router, s.rewriteReply) })
		}
	})
	return s, fmt.Sprintf("connector {\n    host: 127.0.0.1\n    port: %d\n    role: inter-router\n%s}\n", listener.Addr().(*net.TCPAddr).Port, wholeMessages)
}

func (s *dispatchStandIn) refused() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.refusals)
}

// forward copies protocol headers and frames until a connection ends.
func (s *dispatchStandIn) forward(to, from net.Conn, rewrite func(*amqp.Message) bool) {
	defer to.Close()
	for in := bufio.NewReader(from); ; {
		start, err := in.Peek(amqp.FrameHeaderSize)
		if err != nil {
			return
		}
		size := uint32(amqp.FrameHeaderSize)
		if !bytes.HasPrefix(start, []byte("AMQP")) {
			size = binary.BigEndian.Uint32(start)
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(in, frame); err != nil {
			return
		}
		if _, err := to.Write(s.rewriteFrame(frame, rewrite)); err != nil {
			return
		}
	}
}

// rewriteFrame applies rewrite to the message of a transfer. rewrite reports whether it has changed the message.
func (s *dispatchStandIn) rewriteFrame(frame []byte, rewrite func(*amqp.Message) bool) []byte {
	body := frame[amqp.FrameHeaderSize:]
	performative, n, _ := amqp.DecodePerformative(body)
	if _, isOpen := performative.(*amqp.Open); isOpen { // 1.19 reads only plain frames (RT F90c)
		rig.KeepFramesPlain(frame)
	}
	transfer, isTransfer := performative.(*amqp.Transfer)
	if !isTransfer {
		return frame
	}
	m, err := amqp.DecodeMessage(body[n:])
	if err != nil || transfer.More {
		s.t.Errorf("the stand-in cannot rewrite a message that is split or invalid: %v", err)
		return frame
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Properties == nil || !rewrite(m) {
		return frame
	}
	return amqp.AppendTransferFrame(nil, binary.BigEndian.Uint16(frame[6:]), transfer, m.Append(nil))
}

func (s *dispatchStandIn) rewriteRequest(m *amqp.Message) bool {
	text := func(key string) string {
		value, _ := valueOf(m.ApplicationProperties, key).(string)
		return value
	}
	operation, typeName := text("operation"), cmp.Or(text("entityType"), text("type"))
	if operation == "" || !m.Properties.ReplyTo.Set {
		return false
	}
	r := pendingRequest{entityType: config.TypeByName(typeName)}
	body, _ := m.Body.(amqp.Map)
	names, _ := valueOf(body, "attributeNames").(amqp.List)
	for i, name := range names {
		switch {
		case !r.lacks(name):
		case r.entityType.HeldBy == config.HeldByConfig:
			r.status, r.reason = 404, fmt.Sprintf("NotFoundStatus: Unknown attributes [%v] for type %s", name, typeName)
		default:
			names[i] = "name" // the core of 1.19 substitutes its first column (MG 4.2)
		}
	}
	switch {
	case r.entityType != nil && r.entityType.New:
		r.status, r.reason = 400, "BadRequestStatus: No such entity type '"+typeName+"'"
	case !slices.Contains(dispatchOperations, operation):
		r.status, r.reason = 501, "NotImplementedStatus: "+operation
	}
	m.ApplicationProperties = slices.DeleteFunc(m.ApplicationProperties, func(e amqp.MapEntry) bool {
		return slices.Contains([]any{"withAny", "omitDerived", "omitUnused", "concerning"}, e.Key)
	})
	if r.status != 0 { // the router must reply, but not run the request
		s.refusals = append(s.refusals, operation+": "+r.reason)
		m.ApplicationProperties = amqp.Map{{Key: "operation", Value: "GET-ANNOTATIONS"}}
	}
	s.pending[fmt.Sprint(m.Properties.ReplyTo.V, " ", m.Properties.CorrelationID)] = r
	return true
}

func (s *dispatchStandIn) rewriteReply(m *amqp.Message) bool {
	key := fmt.Sprint(m.Properties.To.V, " ", m.Properties.CorrelationID)
	r, isReply := s.pending[key]
	if !isReply {
		return false
	}
	delete(s.pending, key)
	body, isMap := m.Body.(amqp.Map)
	names, isTable := valueOf(body, "attributeNames").(amqp.List)
	switch {
	case r.status != 0:
		m.ApplicationProperties, m.Body = amqp.Map{{Key: "statusCode", Value: r.status}, {Key: "statusDescription", Value: r.reason}}, amqp.Map{}
	case isTable:
		var rows amqp.List
		for _, row := range valueOf(body, "results").(amqp.List) {
			rows = append(rows, r.dispatchCells(names, row.(amqp.List)))
		}
		m.Body = amqp.Map{{Key: "attributeNames", Value: slices.DeleteFunc(names, r.lacks)}, {Key: "results", Value: rows}}
	case isMap:
		m.Body = slices.DeleteFunc(body, func(e amqp.MapEntry) bool { return r.lacks(e.Key) })
	}
	return true
}

// dispatchCells returns a row as 1.19 would report it.
func (r pendingRequest) dispatchCells(names, row amqp.List) (cells amqp.List) {
	for i, name := range names {
		if name == "version" {
			cells = append(cells, "1.19.0")
		} else if !r.lacks(name) {
			cells = append(cells, row[i])
		}
	}
	return cells
}

// lacks reports whether 1.19 lacks an attribute of the request's entity type.
func (r pendingRequest) lacks(attribute any) bool {
	if r.entityType == nil {
		return false
	}
	isNew := func(a config.Attribute) bool { return a.New && a.Name == attribute }
	return slices.ContainsFunc(r.entityType.Attributes, isNew) || slices.ContainsFunc(r.entityType.Unlisted, isNew)
}

func valueOf(m amqp.Map, key string) any {
	value, _ := m.Get(key)
	return value
}
