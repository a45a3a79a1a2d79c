package previewcall

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// answerOnce is an edge that repeats one line, after the parameters of the call.
func answerOnce(passed net.Conn, stack string, hasTLS bool) error {
	conn := must(toConn(must(passed.(*net.UnixConn).File())))
	go func() {
		defer conn.Close()

		var word string
		must(fmt.Fscanln(conn, &word))
		fmt.Fprintln(conn, stack, hasTLS, word)
	}()
	return nil
}

func TestACallReachesTheEdgeOfAnotherNode(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := Receive(w, r, answerOnce); err != nil {
			t.Error(err)
		}
	}))
	defer node.Close()

	link := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", node.Listener.Addr().String())
	}}

	sandbox := must(net.Listen("tcp", "127.0.0.1:0"))
	defer sandbox.Close()
	task := must(net.Dial("tcp", sandbox.Addr().String()))
	defer task.Close()

	sender, accepted := Sender{Log: slog.Default()}, must(sandbox.Accept())
	if err := sender.Send(link, accepted.(*net.TCPConn), "shop--a", true); err != nil {
		t.Fatal(err)
	}
	accepted.Close()

	fmt.Fprintln(task, "hello")
	if got, err := io.ReadAll(task); string(got) != "shop--a true hello\n" {
		t.Errorf("got %q and %v, want the edge's answer", got, err)
	}
}

func TestOnlyAPreviewsNodesMayCallIt(t *testing.T) {
	manager := &cluster.Node{Level: cluster.Level}
	manager.ID, manager.Spec.Role, manager.Status.State = "m", swarm.NodeRoleManager, swarm.NodeStateReady

	s := store.New()
	store.NewLocal(s)
	must(s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(manager))
		tx.Write(store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}))
		tx.Write(store.Create(&cluster.Preview{ID: "shop--a"}))
		for node, stack := range map[string]string{"w1": "shop--a", "w2": "shop"} {
			task := &cluster.Task{}
			task.ID, task.NodeID, task.Labels = "on-"+node, node, map[string]string{cluster.LabelStack: stack}
			tx.Write(store.Create(task))
		}
		return nil
	}))

	for _, c := range []struct{ stack, sender, want string }{
		{"shop--a", "w1", "m"},
		{"shop--a", "w2", ""},
		{"shop", "w2", ""},
	} {
		if got, err := ChooseEdge(s.Snapshot(), c.stack, c.sender, "m"); got != c.want {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}
