package servertest_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/server/servertest"
)

func connect(t *testing.T, o servertest.Options) (_ context.Context, _ *amqp.Session, stop func()) {
	t.Helper()
	url, stop, err := servertest.Start(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	conn := must(amqp.Dial(ctx, url, nil))
	t.Cleanup(func() { conn.Close() })
	return ctx, must(conn.NewSession(ctx, nil)), stop
}

func send(ctx context.Context, t *testing.T, s *amqp.Session, address string) {
	t.Helper()
	m := &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: "hello"}
	if err := must(s.NewSender(ctx, address, nil)).Send(ctx, m, nil); err != nil {
		t.Fatal(err)
	}
}

func TestEverySubscriberOfATopicGetsACopy(t *testing.T) {
	ctx, s, _ := connect(t, servertest.Options{})
	var receivers []*amqp.Receiver
	for _, address := range []string{"topic.news", "topic.news", "topic.*"} {
		receivers = append(receivers, must(s.NewReceiver(ctx, address, nil)))
	}
	send(ctx, t, s, "topic.news")
	for _, r := range receivers {
		if _, err := r.Receive(ctx, nil); err != nil {
			t.Errorf("%s: %v", r.Address(), err)
		}
	}
}

func TestDataDirKeepsMessages(t *testing.T) {
	o := servertest.Options{DataDir: filepath.Join(t.TempDir(), "new", "a #\"${b}\\\n}")}
	ctx, s, stop := connect(t, o)
	send(ctx, t, s, "orders")
	stop()
	if files, err := os.ReadDir(o.DataDir); len(files) == 0 {
		t.Fatalf("no files in %q: %v", o.DataDir, err)
	}
	ctx, s, _ = connect(t, o)
	if _, err := must(s.NewReceiver(ctx, "orders", nil)).Receive(ctx, nil); err != nil {
		t.Error(err)
	}
}

func TestErrorNamesTheCause(t *testing.T) {
	taken := must(net.Listen("tcp", "127.0.0.1:0"))
	defer taken.Close()
	used := t.TempDir()
	connect(t, servertest.Options{DataDir: used})
	for o, want := range map[servertest.Options]string{
		{Port: taken.Addr().(*net.TCPAddr).Port}: "address already in use",
		{Port: -1}:                               "port",
		{Port: 65536}:                            "port",
		{DataDir: os.DevNull}:                    "not a directory",
		{DataDir: used}:                          used,
		{DataDir: "\xff"}:                        "UTF-8",
	} {
		if _, _, err := servertest.Start(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want an error with %q", o, err, want)
		}
	}
}

func TestSubscriberDoesNotGetAQueue(t *testing.T) {
	ctx, s, _ := connect(t, servertest.Options{})
	asJMS := &amqp.ReceiverOptions{SourceCapabilities: []string{"topic"}}
	must(s.NewReceiver(ctx, "topic.news", asJMS))
	must(s.NewReceiver(ctx, "topic.*", asJMS))
	if _, err := s.NewReceiver(ctx, "news", asJMS); err == nil || !strings.Contains(err.Error(), "needs a topic") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestAnyUserAndPasswordAreAccepted(t *testing.T) {
	url, stop, err := servertest.Start(servertest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, login := range []amqp.SASLType{amqp.SASLTypePlain("guest", "guest"), amqp.SASLTypePlain("guest", "another"), amqp.SASLTypeAnonymous()} {
		conn := must(amqp.Dial(ctx, url, &amqp.ConnOptions{SASLType: login}))
		send(ctx, t, must(conn.NewSession(ctx, nil)), "orders")
		conn.Close()
	}
}
