//go:build interop

package interop

import (
	"testing"

	"qdrouter/tests/internal/rig"
)

// A library is an AMQP client library.
type library struct {
	name          string
	startSender   func(t *testing.T, url, queue string, kind linkKind) sender
	startConsumer func(t *testing.T, url, queue string) consumer
}

// startLibraries starts one process for each library that needs one. Parallel tests can share them if their queue names differ.
func startLibraries(t *testing.T) []library {
	t.Helper()
	return []library{
		processLibrary("jms", rig.StartJMS(t)),
		processLibrary("proton", rig.StartProton(t)),
		processLibrary("rhea", rig.StartNode(t, "workload.js")),
		{"go-amqp", startGoSender, startGoConsumer},
	}
}

func processLibrary(name string, p *rig.Process) library {
	return library{
		name: name,
		startSender: func(t *testing.T, url, queue string, kind linkKind) sender {
			t.Helper()
			p.Must(t, "sender-start", url, queue, kind)
			return processSender{p, queue}
		},
		startConsumer: func(t *testing.T, url, queue string) consumer {
			t.Helper()
			p.Must(t, "consumer-start", url, queue)
			return processConsumer{p, queue}
		},
	}
}
